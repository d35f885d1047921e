{{- $name := include "quorate.fullname" . }}
{{- $pod := include "quorate.memberPod" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "quorate.metadata" (list . "etcd" "") | nindent 2 }}
  annotations:
    checksum/pod: {{ sha256sum $pod }}
spec:
  replicas: {{ include "quorate.replicas" . }}
  serviceName: {{ $name }}-headless
  # No member is ready before a quorum runs.
  podManagementPolicy: Parallel
  updateStrategy: {type: {{ (.Values.updateStrategy).type | default "RollingUpdate" }}}
  selector:
    matchLabels:
      {{- include "quorate.selector" (list . "etcd") | nindent 6 }}
  template:
    {{- $pod | nindent 4 }}
  volumeClaimTemplates:
    {{- with .Values.persistence }}
    - metadata:
        name: data
        {{- with .labels }}
        labels: {{ toJson . }}
        {{- end }}
        {{- with .annotations }}
        annotations: {{ toJson . }}
        {{- end }}
      spec:
        accessModes: {{ toJson .accessModes }}
        {{- $class := .storageClass }}
        {{- $global := ($.Values.global).storageClass | default ($.Values.global).defaultStorageClass }}
        {{- /* Claims that were made without the global class cannot get it. */}}
        {{- $claims := lookup "apps/v1" "StatefulSet" $.Release.Namespace $name | dig "spec" "volumeClaimTemplates" list }}
        {{- if and (not $class) (or (not $claims) (hasKey (first $claims).spec "storageClassName")) }}
        {{- $class = $global }}
        {{- end }}
        {{- with $class }}
        storageClassName: {{ eq . "-" | ternary "" . | quote }}
        {{- end }}
        {{- with .selector }}
        selector: {{ toJson . }}
        {{- end }}
        resources:
          requests: {storage: {{ quote .size }}}
    {{- end }}
