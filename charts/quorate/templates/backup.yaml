{{- if .Values.backup.enabled }}
{{- $backup := .Values.backup -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "quorate.metadata" (list . "backup" "-backup") | nindent 2 }}
spec:
  replicas: {{ $backup.replicas | default 1 }}
  # Only one node can mount a volume, and a pod with other recipients exits beside the old ones.
  {{- $deployed := lookup "apps/v1" "Deployment" .Release.Namespace (printf "%s-backup" (include "quorate.fullname" .)) }}
  {{- if eq (dig "spec" "strategy" "type" "" $deployed) "RollingUpdate" }}
  # Server-side apply cannot change this Deployment to Recreate, because it keeps the defaults of rollingUpdate.
  strategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 0, maxUnavailable: 100%}}
  {{- else }}
  strategy: {type: Recreate}
  {{- end }}
  selector:
    matchLabels:
      {{- include "quorate.selector" (list . "backup") | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "quorate.selector" (list . "backup") | nindent 8 }}
    spec:
      {{- include ($backup.store | empty | ternary "quorate.podWithBackupVolume" "quorate.pod") . | nindent 6 }}
      {{- with $backup.serviceAccountName }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      {{- if gt ($backup.replicas | default 1 | int) 1 }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "quorate.selector" (list . "backup") | nindent 14 }}
      {{- end }}
      containers:
        - name: backup
          {{- include "quorate.container" . | nindent 10 }}
          command: [etcdutl, backup, follow, {{ $backup.store | default "/backup/store" | quote }}]
          args:
            - --listen-metrics-urls=http://0.0.0.0:2381
            - --command-timeout={{ include "quorate.quorumSeconds" . }}s
            {{- with $backup.keep }}
            - --keep={{ . }}
            {{- with $backup.keepDaily }}
            - --keep-daily={{ . }}
            {{- end }}
            {{- end }}
            {{- range $backup.recipients }}
            - {{ printf "--recipient=%s" . | quote }}
            {{- end }}
            {{- range $backup.extraArgs }}
            - {{ quote . }}
            {{- end }}
          env:
            {{- include "quorate.toolEnv" . | nindent 12 }}
          {{- with $backup.envSecret }}
          envFrom:
            - secretRef: {name: {{ quote . }}}
          {{- end }}
          ports:
            - {name: metrics, containerPort: 2381}
          # This fails while the backup is behind, which a restart would not help.
          readinessProbe:
            httpGet: {path: /health, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 5
          resources: {{ toJson $backup.resources }}
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
            {{- if not $backup.store }}
            - {name: store, mountPath: /backup}
            {{- end }}
            {{- include "quorate.clientTlsMount" . | nindent 12 }}
      volumes:
        - {name: tmp, emptyDir: {}}
        {{- if not $backup.store }}
        - name: store
          persistentVolumeClaim: {claimName: {{ include "quorate.fullname" . }}-backup}
        {{- end }}
        {{- include "quorate.toolTlsVolume" . | nindent 8 }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "quorate.metadata" (list . "backup" "-backup") | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "quorate.selector" (list . "backup") | nindent 4 }}
  ports:
    - {name: metrics, port: 2381, targetPort: metrics}
{{- if not $backup.store }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  {{- include "quorate.metadata" (list . "backup" "-backup") | nindent 2 }}
  annotations:
    helm.sh/resource-policy: keep
spec:
  accessModes: [ReadWriteOnce]
  {{- with $backup.storageClass }}
  storageClassName: {{ quote . }}
  {{- end }}
  resources:
    requests: {storage: {{ quote $backup.size }}}
{{- end }}
{{- end }}
