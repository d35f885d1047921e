{{- /* The job that restores pod 0. It is not part of a release: the operator renders and creates it. */}}
{{- $restore := .Values.restore | default dict }}
{{- if values $restore | compact }}
{{- $name := include "quorate.fullname" . }}
{{- $backup := .Values.backup }}
{{- $pod := printf "%s-0" $name }}

{{- /* `helm template` sees no objects. */}}
{{- if or (not .Release.IsUpgrade) (lookup "apps/v1" "StatefulSet" .Release.Namespace $name) }}
{{- fail "The values in restore are only for `helm template --is-upgrade`. See docs/operate/helm.md#restore-a-helm-release." }}
{{- end }}
{{- if ne (list $restore.at $restore.snapshot $restore.survivor | compact | len) 1 }}
{{- fail "Set exactly one of restore.at, restore.snapshot and restore.survivor." }}
{{- end }}
{{- if and (not $restore.at) (or $restore.timeline $restore.identitySecret) }}
{{- fail "restore.timeline and restore.identitySecret need restore.at." }}
{{- end }}
{{- if and $restore.survivor (or $restore.claim (not (regexMatch (printf "^%s-[0-9]+$" $name) $restore.survivor))) }}
{{- fail (printf "restore.survivor must be the name of a pod, such as %s, and takes no restore.claim." $pod) }}
{{- end }}
{{- if and $restore.snapshot (not $restore.claim) }}
{{- fail "restore.snapshot needs restore.claim." }}
{{- end }}
{{- if and $restore.at (not $restore.claim) }}
{{- if not $backup.enabled }}
{{- fail "restore.at needs backup.enabled, or the claim of a backup in restore.claim." }}
{{- end }}
{{- if and $backup.recipients (not $restore.identitySecret) }}
{{- fail "The backup is encrypted. Put its private key into a secret, under the name key.txt, and set restore.identitySecret." }}
{{- end }}
{{- end }}

{{- $isS3 := and $restore.at $backup.store (not $restore.claim) }}
{{- $claim := $restore.claim | default (printf "%s-backup" $name) }}
{{- with $restore.survivor }}
{{- $claim = printf "data-%s" . }}
{{- end }}
{{- /* A pod cannot have one claim as two volumes. */}}
{{- $hasSource := and (not $isS3) (ne $claim (printf "data-%s" $pod)) }}
{{- $source := $hasSource | ternary "/source" "/var/lib/etcd" -}}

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
      {{- include (and $restore.at $hasSource | empty | ternary "quorate.pod" "quorate.podWithBackupVolume") . | nindent 6 }}
      {{- with $backup.serviceAccountName }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      restartPolicy: Never
      containers:
        - name: restore
          {{- include "quorate.container" . | nindent 10 }}
          {{- if $restore.at }}
          command: [etcdutl, backup, restore, {{ $isS3 | empty | ternary (printf "%s/store" $source) $backup.store | quote }}]
          {{- else }}
          command: [etcdutl, snapshot, restore, {{ printf "%s/%s" $source ($restore.snapshot | default "data/member/snap/db") | quote }}]
          {{- end }}
          args:
            {{- /* As text, a large number would have an exponent. */}}
            {{- with $restore.at }}
            - {{ printf "--at=%s" (kindIs "string" . | ternary . (toJson .)) | quote }}
            {{- end }}
            {{- with $restore.timeline }}
            - --timeline={{ toJson . }}
            {{- end }}
            {{- with $restore.bumpRevision }}
            - --bump-revision={{ toJson . }}
            {{- end }}
            {{- if $restore.survivor }}
            - --skip-hash-check
            {{- end }}
            {{- if $isS3 }}
            {{- include "quorate.storeArgs" . | nindent 12 }}
            {{- end }}
            - --set-aside
            - --data-dir=/var/lib/etcd/data
            - --name={{ $pod }}
            - --initial-cluster={{ $pod }}=$(PEER_URL)
            {{- /* With the ids of an earlier restore, members on old volumes would overwrite this one. */}}
            - --initial-cluster-token={{ randAlphaNum 20 }}
            - --initial-advertise-peer-urls=$(PEER_URL)
            {{- if $restore.identitySecret }}
            - --identity=/etc/etcd/identity/key.txt
            {{- end }}
            {{- range $restore.extraArgs }}
            - {{ quote . }}
            {{- end }}
          env:
            - name: PEER_URL
              valueFrom:
                configMapKeyRef: {name: {{ $name }}-members, key: first-peer-url}
          {{- if and $isS3 $backup.envSecret }}
          envFrom:
            - secretRef: {name: {{ quote $backup.envSecret }}}
          {{- end }}
          resources: {{ toJson .Values.resources }}
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - {name: data, mountPath: /var/lib/etcd}
            - {name: tmp, mountPath: /tmp}
            {{- if $hasSource }}
            - {name: source, mountPath: /source}
            {{- end }}
            {{- if $restore.identitySecret }}
            - {name: identity, mountPath: /etc/etcd/identity, readOnly: true}
            {{- end }}
      volumes:
        - name: data
          persistentVolumeClaim: {claimName: data-{{ $pod }}}
        - {name: tmp, emptyDir: {}}
        {{- if $hasSource }}
        - name: source
          persistentVolumeClaim: {claimName: {{ quote $claim }}}
        {{- end }}
        {{- with $restore.identitySecret }}
        - name: identity
          secret: {secretName: {{ quote . }}, defaultMode: 0440}
        {{- end }}
{{- end }}
