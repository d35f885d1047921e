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
  # For the job that restores, which is rendered without a view of the release.
  first-peer-url: {{ include "quorate.peerUrl" (list . (printf "%s-0" (include "quorate.fullname" .))) | quote }}
  ETCD_INITIAL_CLUSTER_STATE: {{ $state }}
  # The next upgrade reads this key, in "quorate.hasRun".
  initial-cluster-state: {{ $state }}
  founded-key: {{ include "quorate.foundedKey" . }}
{{- with and .Release.IsUpgrade (lookup "apps/v1" "StatefulSet" .Release.Namespace (include "quorate.fullname" .)) }}
---
# Overrides the state above. It is a hook, so that a rollback to the first revision leaves it alone, and does not let empty pods
# found a cluster again. It goes with the StatefulSet, or when an upgrade sets the state new.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "quorate.metadata" (list $ "etcd" "-founded") | nindent 2 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-weight: "-2"
    helm.sh/hook-delete-policy: before-hook-creation{{ if eq $state "new" }},hook-succeeded{{ end }}
  ownerReferences:
    - {apiVersion: apps/v1, kind: StatefulSet, name: {{ .metadata.name }}, uid: {{ quote .metadata.uid }}}
data:
  {{ include "quorate.foundedKey" $ }}: {{ $state }}
{{- end }}
