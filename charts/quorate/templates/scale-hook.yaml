{{- if .Values.scaleHook.enabled }}
{{- /* An upgrade that is known not to shrink skips the job. A rollback renders nothing, so there the job finds that out itself. */}}
{{- $name := include "quorate.fullname" . }}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $named := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-members" $name) | dig "data" "initial-cluster" "" | splitList "," }}
{{- $mayShrink := or (not $set) (gt (max (dig "spec" "replicas" 0 $set) (len $named)) (include "quorate.replicas" . | int64)) -}}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "quorate.metadata" (list . "scale" "-scale") | nindent 2 }}
  annotations:
    helm.sh/hook: {{ if $mayShrink }}pre-upgrade,{{ end }}pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  template:
    metadata:
      labels:
        {{- include "quorate.selector" (list . "scale") | nindent 8 }}
    spec:
      {{- include "quorate.pod" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: scale
          {{- include "quorate.container" . | nindent 10 }}
          command: [etcdctl, member, scale, {{ include "quorate.replicas" . | quote }}, --wait={{ .Values.scaleHook.wait }}, --dial-timeout=10s, --command-timeout={{ include "quorate.quorumSeconds" . }}s]
          args: ["--pods=$(PODS)"]
          env:
            # The hook runs before Helm changes this.
            - name: PODS
              valueFrom:
                configMapKeyRef: {name: {{ $name }}-members, key: initial-cluster, optional: true}
            {{- include "quorate.toolEnv" . | nindent 12 }}
          resources:
            requests: {cpu: 10m, memory: 32Mi}
          terminationMessagePolicy: FallbackToLogsOnError
          {{- if .Values.tls.client.enabled }}
          volumeMounts:
            {{- include "quorate.clientTlsMount" . | nindent 12 }}
      volumes:
        {{- include "quorate.toolTlsVolume" . | nindent 8 }}
          {{- end }}
{{- end }}
