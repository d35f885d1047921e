{{/* What the chart knows of the running release. `helm template` sees no objects, so there all of these are empty. */}}

{{/* Not empty if the StatefulSet was made by another chart. */}}
{{- define "quorate.isTakeover" -}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (include "quorate.fullname" .) }}
{{- if not (toJson .spec.template.spec.containers | contains "--join-incarnation") }}true{{ end }}
{{- end }}
{{- end }}

{{/* Not empty if this release is known to have had a ready member. */}}
{{- define "quorate.hasRun" -}}
{{- $name := include "quorate.fullname" . -}}
{{- $ready := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "status" "readyReplicas" 0 -}}
{{- $state := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-members" $name) | dig "data" "initial-cluster-state" "" -}}
{{- $founded := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-founded" $name) -}}
{{- if or $ready (eq $state "existing") (and $state $founded) (include "quorate.isTakeover" .) }}true{{ end }}
{{- end }}

{{/* Not empty if this upgrade gives the members another template, or begins to roll out an earlier one. */}}
{{- define "quorate.changesPods" -}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (include "quorate.fullname" .) }}
{{- $old := dig "metadata" "annotations" "checksum/pod" "" . }}
{{- if or (ne $old (include "quorate.memberPod" $ | sha256sum)) (eq .spec.updateStrategy.type "OnDelete") }}true{{ end }}
{{- end }}
{{- end }}
