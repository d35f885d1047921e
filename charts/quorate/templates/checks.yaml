{{- /* Refuses the mistakes that the schema cannot explain. It renders nothing. */}}
{{- $replicas := int .Values.replicas }}
{{- if eq (mod $replicas 2) 0 }}
{{- fail (printf "replicas must be odd: %d members survive no more failures than %d." $replicas (sub $replicas 1)) }}
{{- end }}

{{- /* Kubernetes adds 11 characters to the name of a StatefulSet, for a label of at most 63. */}}
{{- if gt (len (include "quorate.fullname" .)) 52 }}
{{- fail (printf "The name %s is longer than 52 characters. Set fullnameOverride." (include "quorate.fullname" .)) }}
{{- end }}

{{- range $side := list "client" "peer" }}
{{- $tls := get $.Values.tls $side }}
{{- if and $tls.enabled (not $tls.existingSecret) (not $.Values.tls.issuerRef.name) }}
{{- fail (printf "tls.%s.enabled needs tls.%s.existingSecret or tls.issuerRef.name." $side $side) }}
{{- end }}
{{- if and $tls.existingSecret (not $tls.enabled) }}
{{- fail (printf "tls.%s.existingSecret needs tls.%s.enabled." $side $side) }}
{{- end }}
{{- end }}
{{- if and .Values.tls.client.requireCertificate (not .Values.tls.client.enabled) }}
{{- fail "tls.client.requireCertificate needs tls.client.enabled." }}
{{- end }}
{{- if and .Values.tls.issuerRef (not .Values.tls.client.enabled) (not .Values.tls.peer.enabled) }}
{{- fail "tls.issuerRef needs tls.client.enabled or tls.peer.enabled." }}
{{- end }}

{{- if and (or .Values.auth.users .Values.auth.roles .Values.auth.existingSecret) (not .Values.auth.enabled) }}
{{- fail "auth.users, auth.roles and auth.existingSecret need auth.enabled." }}
{{- end }}
{{- if and .Values.auth.jwtSecret (ne .Values.auth.token "jwt") }}
{{- fail "auth.jwtSecret needs auth.token=jwt." }}
{{- end }}
{{- if hasKey .Values.auth.users "root" }}
{{- fail "auth.users must not name root. Its password is in auth.existingSecret." }}
{{- end }}

{{- if and .Values.backup.store (not .Values.backup.enabled) }}
{{- fail "backup.store needs backup.enabled." }}
{{- end }}

{{- range $name := list "podSecurityContext" "securityContext" }}
{{- if hasKey (get $.Values $name) "enabled" }}
{{- fail (printf "%s.enabled is a value of Bitnami's chart. Remove it." $name) }}
{{- end }}
{{- end }}

{{- if hasKey .Values.settings "force-new-cluster" }}
{{- fail "settings.force-new-cluster would make a cluster of each pod. See \"Restore\" in docs/helm.md." }}
{{- end }}
{{- range $name, $_ := .Values.settings }}
{{- if regexMatch "^(name|data-dir|config-file|self-heal.*|join.*|discovery.*|initial-cluster(-state)?|.*-urls)$" $name }}
{{- fail (printf "settings.%s cannot be set: the chart decides how members are named, found and replaced." $name) }}
{{- end }}
{{- end }}

{{- /* The cluster has stored the peer URLs, so members at other URLs would not be reached. */}}
{{- with lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-members" (include "quorate.fullname" .)) }}
{{- $old := get .data "initial-cluster" | splitList "," | first }}
{{- $new := include "quorate.initialCluster" $ | splitList "," | first }}
{{- if and (ne $old $new) (include "quorate.hasRun" $) }}
{{- fail (printf "tls.peer.enabled and clusterDomain cannot change in a running cluster: %s would become %s. Restore a backup into a new release." $old $new) }}
{{- end }}
{{- end }}
