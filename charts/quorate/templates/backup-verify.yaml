{{- if .Values.backup.enabled }}
{{- $backup := .Values.backup }}
{{- /* Without its private key, the objects of an encrypted backup can be checked, but not restored. */}}
{{- $canRestore := or (not $backup.recipients) $backup.identitySecret -}}
apiVersion: batch/v1
kind: CronJob
{{- /* The name of a CronJob has at most 52 characters. */}}
{{- $name := printf "%s-verify" (include "quorate.fullname" . | trunc 45) }}
metadata: {{ set (include "quorate.metadata" (list . "verify" "") | fromYaml) "name" $name | toJson }}
spec:
  schedule: "@daily"
  concurrencyPolicy: Replace
  jobTemplate:
    spec:
      backoffLimit: 1
      template:
        metadata:
          labels:
            {{- include "quorate.selector" (list . "verify") | nindent 12 }}
        spec:
          {{- include ($backup.store | empty | ternary "quorate.podWithBackupVolume" "quorate.pod") . | nindent 10 }}
          {{- with $backup.serviceAccountName }}
          serviceAccountName: {{ quote . }}
          {{- end }}
          restartPolicy: Never
          {{- if not $backup.store }}
          # Only the node of the backup process can mount its volume.
          affinity:
            podAffinity:
              requiredDuringSchedulingIgnoredDuringExecution:
                - topologyKey: kubernetes.io/hostname
                  labelSelector:
                    matchLabels:
                      {{- include "quorate.selector" (list . "backup") | nindent 22 }}
          {{- end }}
          containers:
            {{- range $kind := $canRestore | empty | ternary (list "objects") (list "objects" "restore") }}
            - name: {{ $kind }}
              {{- include "quorate.container" $ | nindent 14 }}
              command: [etcdutl, backup, verify, {{ $backup.store | default "/backup/store" | quote }}]
              args:
                - --work-dir=/tmp
                {{- if eq $kind "restore" }}
                - --restore
                {{- end }}
                {{- if $backup.identitySecret }}
                - --identity=/etc/etcd/identity/key.txt
                {{- end }}
                {{- include "quorate.storeArgs" $ | nindent 16 }}
              {{- with $backup.envSecret }}
              envFrom:
                - secretRef: {name: {{ quote . }}}
              {{- end }}
              resources: {{ toJson $backup.resources }}
              terminationMessagePolicy: FallbackToLogsOnError
              volumeMounts:
                - {name: tmp, mountPath: /tmp}
                {{- if not $backup.store }}
                - {name: store, mountPath: /backup}
                {{- end }}
                {{- if $backup.identitySecret }}
                - {name: identity, mountPath: /etc/etcd/identity, readOnly: true}
                {{- end }}
            {{- end }}
          volumes:
            - {name: tmp, emptyDir: {}}
            {{- if not $backup.store }}
            - name: store
              persistentVolumeClaim: {claimName: {{ include "quorate.fullname" . }}-backup}
            {{- end }}
            {{- with $backup.identitySecret }}
            - name: identity
              secret: {secretName: {{ quote . }}, defaultMode: 0440}
            {{- end }}
{{- end }}
