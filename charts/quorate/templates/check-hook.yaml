{{- /* Tries the image, the secrets and the settings of an upgrade before any member gets them. */}}
{{- $name := include "quorate.fullname" . }}
{{- $runs := and (ne (toString (.Values.checkHook).enabled) "false") (include "quorate.changesPods" .) }}
{{- /* The job would wait for a secret that only this upgrade brings. */}}
{{- $own := list }}
{{- if and .Values.tls.client.enabled (not .Values.tls.client.existingSecret) }}{{ $own = append $own (printf "%s-client-tls" $name) }}{{ end }}
{{- if has (include "quorate.peerTls" .) (list "issuer" "chart") }}{{ $own = append $own (printf "%s-peer-tls" $name) }}{{ end }}
{{- if and (include "quorate.hasJwt" .) (not .Values.auth.jwtSecret) }}{{ $own = append $own (printf "%s-jwt-token" $name) }}{{ end }}
{{- range $own }}
{{- $runs = and $runs (lookup "v1" "Secret" $.Release.Namespace .) }}
{{- end }}
{{- if $runs -}}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "quorate.metadata" (list . "check" "-check") | nindent 2 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  # Helm leaves a job that has failed, and its pod would try a missing image forever.
  activeDeadlineSeconds: 900
  template:
    metadata:
      labels:
        {{- include "quorate.selector" (list . "check") | nindent 8 }}
    spec:
      {{- include "quorate.pod" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: check
          {{- include "quorate.container" . | nindent 10 }}
          command: [etcd, check-config]
          args:
            {{- include "quorate.memberArgs" . | nindent 12 }}
          env:
            - {name: POD_NAME, value: {{ $name }}-0}
            - {name: ETCD_INITIAL_CLUSTER, value: {{ include "quorate.initialCluster" . | quote }}}
            {{- include "quorate.memberEnv" . | nindent 12 }}
          resources:
            requests: {cpu: 10m, memory: 32Mi}
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            {{- include "quorate.memberMounts" . | nindent 12 }}
      volumes:
        - {name: data, emptyDir: {}}
        {{- include "quorate.memberVolumes" . | nindent 8 }}
{{- end }}
