{{/* What the chart knows of the running release. `helm template` sees no objects, so there all of these are empty. */}}

{{/* Not empty if Helm can see the cluster. A list has its fields even if it has no items. */}}
{{- define "quorate.isLive" -}}
{{- if lookup "apps/v1" "StatefulSet" .Release.Namespace "" }}true{{ end }}
{{- end }}

{{/* Not empty if the StatefulSet was made by another chart. */}}
{{- define "quorate.isTakeover" -}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (include "quorate.fullname" .) }}
{{- if not (toJson .spec.template.spec.containers | contains "--join-incarnation") }}true{{ end }}
{{- end }}
{{- end }}

{{/*
The key of the state in the ConfigMap -founded. If an uninstalled release has left that ConfigMap, an installation takes a new key, so
that its pods can bootstrap a cluster. Upgrades keep the key.
*/}}
{{- define "quorate.foundedKey" -}}
{{- $name := include "quorate.fullname" . -}}
{{- $leftover := and .Release.IsInstall (lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-founded" $name)) -}}
{{- $members := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-members" $name) -}}
{{- if and $leftover (not $members) }}state-{{ $leftover.metadata.uid }}
{{- else }}{{ dig "data" "founded-key" "initial-cluster-state" $members }}
{{- end }}
{{- end }}

{{/* Not empty if this release is known to have had a ready member. */}}
{{- define "quorate.hasRun" -}}
{{- $name := include "quorate.fullname" . -}}
{{- $ready := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "status" "readyReplicas" 0 -}}
{{- $state := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-members" $name) | dig "data" "initial-cluster-state" "" -}}
{{- $founded := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-founded" $name) | dig "data" (include "quorate.foundedKey" .) "" -}}
{{- if or $ready (eq $state "existing") (and $state $founded) (include "quorate.isTakeover" .) }}true{{ end }}
{{- end }}

{{/* Not empty if this upgrade gives the members another template, or begins to roll out an earlier one. */}}
{{- define "quorate.changesPods" -}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (include "quorate.fullname" .) }}
{{- $old := dig "metadata" "annotations" "checksum/pod" "" . }}
{{- if or (ne $old (include "quorate.memberPod" $ | sha256sum)) (eq .spec.updateStrategy.type "OnDelete") }}true{{ end }}
{{- end }}
{{- end }}

{{/* Not empty if this installation waits for the cluster, and then records that it is bootstrapped. */}}
{{- define "quorate.recordsBootstrap" -}}
{{- $mayWait := ne (toString (.Values.checkHook).enabled) "false" -}}
{{- if and .Release.IsInstall (eq .Values.initialClusterState "auto") $mayWait (include "quorate.isLive" .) }}true{{ end }}
{{- end }}

{{/* Not empty if the release has users and all its pods are ready, so that authentication is on. */}}
{{- define "quorate.isAuthOn" -}}
{{- $name := include "quorate.fullname" . -}}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace $name -}}
{{- $ready := dig "status" "readyReplicas" 0 $set | int -}}
{{- if and $ready (ge $ready (dig "spec" "replicas" 0 $set | int)) (lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-users" $name)) }}true{{ end }}
{{- end }}

{{/*
Not empty if members get peer TLS although the values do not say so. The cluster stores its peer URLs, so only a new one can get it,
and it keeps it for as long as the generated secret exists. Where Helm sees no cluster, initialClusterState tells whether it is new.
*/}}
{{- define "quorate.defaultsToPeerTls" -}}
{{- $name := include "quorate.fullname" . -}}
{{- $namespace := .Release.Namespace -}}
{{- if include "quorate.isLive" . -}}
{{- $isGenerated := lookup "v1" "Secret" $namespace (printf "%s-peer-tls" $name) | dig "metadata" "annotations" "quorate/domain" "" -}}
{{- /* An uninstalled release leaves its claims, which have the labels of its pods. */ -}}
{{- $hasData := lookup "v1" "PersistentVolumeClaim" $namespace (printf "data-%s-0" $name) | dig "metadata" "labels" "app.kubernetes.io/instance" "" -}}
{{- $exists := or $hasData (lookup "apps/v1" "StatefulSet" $namespace $name) (lookup "v1" "ConfigMap" $namespace (printf "%s-members" $name)) -}}
{{- if or $isGenerated (not $exists) }}true{{ end }}
{{- else if and .Release.IsInstall (ne .Values.initialClusterState "existing") }}true
{{- end }}
{{- end }}
