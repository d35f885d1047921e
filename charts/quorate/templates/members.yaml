{{- $state := .Values.initialClusterState }}
{{- if eq $state "auto" }}
{{- $state = include "quorate.hasRun" . | empty | ternary "new" "existing" }}
{{- end -}}
# A member reads these when it starts. They are not in the template of the pods, so that scaling restarts no member.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "quorate.metadata" (list . "etcd" "-members") | nindent 2 }}
data:
  initial-cluster: {{ include "quorate.initialCluster" . | quote }}
  initial-cluster-state: {{ $state }}
