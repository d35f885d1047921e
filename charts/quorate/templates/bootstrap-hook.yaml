{{- /*
Records during the installation what members.yaml records at each upgrade: that the cluster is bootstrapped, so that pods which have
lost all volumes do not start empty. `helm template` omits this, because kubectl would apply the hooks before the first start.
No second hook can delete the record, because Kustomize and Flux refuse two objects of one name. So it may outlast the release.
*/}}
{{- if include "quorate.recordsBootstrap" . }}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "quorate.metadata" (list . "bootstrap" "-bootstrap") | nindent 2 }}
  annotations:
    helm.sh/hook: post-install
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 20
  template:
    metadata:
      labels:
        {{- include "quorate.selector" (list . "bootstrap") | nindent 8 }}
    spec:
      {{- include "quorate.pod" . | nindent 6 }}
      restartPolicy: OnFailure
      containers:
        - name: bootstrap
          {{- include "quorate.container" . | nindent 10 }}
          # A read waits for a quorum.
          command: [etcdctl, get, bootstrap, --keys-only, --dial-timeout=1m, --command-timeout=1m]
          env:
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
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "quorate.metadata" (list . "etcd" "-founded") | nindent 2 }}
  annotations:
    helm.sh/hook: post-install
    helm.sh/hook-weight: "1"
    helm.sh/hook-delete-policy: before-hook-creation
data:
  {{ include "quorate.foundedKey" . }}: existing
{{- end }}
