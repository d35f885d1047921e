{{- /* A new claim for pod 0, and a job that fills it. They are not part of a release: the operator renders and creates them. */}}
{{- $restore := .Values.restore | default dict }}
{{- if values $restore | compact }}
{{- $name := include "quorate.fullname" . }}
{{- $backup := .Values.backup }}
{{- $pod := printf "%s-0" $name }}
{{- $url := include "quorate.peerUrl" (list . $pod) }}
{{- $isS3 := and $backup.store (not $restore.claim) }}

{{- /* `helm template` sees no objects. */}}
{{- if or (not .Release.IsUpgrade) (lookup "apps/v1" "StatefulSet" .Release.Namespace $name) }}
{{- fail "The values in restore are only for `helm template --is-upgrade`. See \"Restore\" in docs/helm.md." }}
{{- end }}
{{- if eq (empty $restore.at) (empty $restore.snapshot) }}
{{- fail "Set either restore.at or restore.snapshot." }}
{{- end }}
{{- if and $restore.snapshot (or (not $restore.claim) $restore.identitySecret) }}
{{- fail "restore.snapshot needs restore.claim, and takes no restore.identitySecret." }}
{{- end }}
{{- if not (or $restore.claim $backup.enabled) }}
{{- fail "restore.at needs backup.enabled, or the claim of a backup in restore.claim." }}
{{- end }}
{{- if and $restore.at $backup.recipients (not $restore.claim) (not $restore.identitySecret) }}
{{- fail "The backup is encrypted. Put its private key into a secret, under the name key.txt, and set restore.identitySecret." }}
{{- end }}
{{- if eq $restore.claim (printf "data-%s" $pod) }}
{{- fail (printf "restore.claim cannot be data-%s, which the restore fills. Copy the file to another claim." $pod) }}
{{- end -}}

apiVersion: v1
kind: PersistentVolumeClaim
{{- /* It has the labels that the StatefulSet gives to its claims. */}}
{{- $labels := include "quorate.selector" (list . "etcd") | fromYaml }}
{{- $claim := include "quorate.dataClaim" (list . (printf "data-%s" $pod)) | fromYaml }}
{{ merge $claim (dict "metadata" (dict "namespace" .Release.Namespace "labels" $labels)) | toYaml }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "quorate.metadata" (list . "restore" "-restore") | nindent 2 }}
spec:
  backoffLimit: 0
  template:
    metadata:
      labels:
        {{- include "quorate.selector" (list . "restore") | nindent 8 }}
    spec:
      {{- include "quorate.pod" . | nindent 6 }}
      {{- with $backup.serviceAccountName }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      restartPolicy: Never
      containers:
        - name: restore
          {{- include "quorate.container" . | nindent 10 }}
          {{- if $restore.snapshot }}
          command: [etcdutl, snapshot, restore, {{ printf "/source/%s" $restore.snapshot | quote }}]
          {{- else }}
          command: [etcdutl, backup, restore, {{ $isS3 | empty | ternary "/source/store" $backup.store | quote }}]
          {{- end }}
          args:
            {{- with $restore.at }}
            {{- /* As text, a large number would have an exponent. */}}
            - {{ printf "--at=%s" (kindIs "string" . | ternary . (toJson .)) | quote }}
            {{- end }}
            - --data-dir=/var/lib/etcd/data
            - --name={{ $pod }}
            - --initial-cluster={{ $pod }}={{ $url }}
            - --initial-advertise-peer-urls={{ $url }}
            {{- if $restore.identitySecret }}
            - --identity=/etc/etcd/identity/key.txt
            {{- end }}
            {{- range $restore.extraArgs }}
            - {{ quote . }}
            {{- end }}
          {{- if and $isS3 $backup.envSecret }}
          envFrom:
            - secretRef: {name: {{ quote $backup.envSecret }}}
          {{- end }}
          resources: {{ toJson .Values.resources }}
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - {name: data, mountPath: /var/lib/etcd}
            - {name: tmp, mountPath: /tmp}
            {{- if not $isS3 }}
            - {name: source, mountPath: /source}
            {{- end }}
            {{- if $restore.identitySecret }}
            - {name: identity, mountPath: /etc/etcd/identity, readOnly: true}
            {{- end }}
      volumes:
        - name: data
          persistentVolumeClaim: {claimName: data-{{ $pod }}}
        - {name: tmp, emptyDir: {}}
        {{- if not $isS3 }}
        - name: source
          persistentVolumeClaim: {claimName: {{ $restore.claim | default (printf "%s-backup" $name) | quote }}}
        {{- end }}
        {{- with $restore.identitySecret }}
        - name: identity
          secret: {secretName: {{ quote . }}, defaultMode: 0440}
        {{- end }}
{{- end }}
