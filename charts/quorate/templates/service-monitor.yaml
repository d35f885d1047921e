{{- if .Values.serviceMonitor.enabled }}
{{- $metadata := include "quorate.metadata" (list . "etcd" "") | fromYaml -}}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata: {{ merge $metadata (dict "labels" .Values.serviceMonitor.labels) | toJson }}
spec:
  # Of these services, the headless one and that of the backup have the port. The job is etcd or backup.
  selector:
    matchLabels: {{ omit (include "quorate.selector" (list . "etcd") | fromYaml) "app.kubernetes.io/component" | toJson }}
  jobLabel: app.kubernetes.io/component
  endpoints:
    - {port: metrics, interval: {{ quote .Values.serviceMonitor.interval }}}
{{- end }}
