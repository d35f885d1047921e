{{- /* Refuses an upgrade that would harm the running cluster. It renders nothing. */}}
{{- $name := include "quorate.fullname" . }}

{{- /* The cluster has stored the peer URLs, so members at other URLs would not be reached. */}}
{{- with lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-members" $name) }}
{{- $old := get .data "initial-cluster" | splitList "," | first }}
{{- $new := include "quorate.initialCluster" $ | splitList "," | first }}
{{- if and (ne $old $new) (include "quorate.hasRun" $) }}
{{- fail (printf "tls.peer.enabled and clusterDomain cannot change in a running cluster: %s would become %s. Restore a backup into a new release." $old $new) }}
{{- end }}
{{- end }}

{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $values := $.Values }}
{{- /* A value that is left out is more likely a forgotten --reuse-values than a wish. */}}
{{- if and (not (include "quorate.isTakeover" $)) (not (or $values.replicas $values.replicaCount)) (gt (int .spec.replicas) 3) }}
{{- fail (printf "The release has %v members, and this upgrade names no number. Add --reuse-values, or set replicas." .spec.replicas) }}
{{- end }}
{{- if and (kindIs "invalid" $values.auth.enabled) (not $values.auth.rbac) (lookup "v1" "ConfigMap" $.Release.Namespace (printf "%s-users" $name)) }}
{{- fail "The release has users, and this upgrade has none. Add --reuse-values, or set auth.enabled=false." }}
{{- end }}

{{- /* A pod or a job would wait for a missing secret, and act whenever that appears. */}}
{{- if ne (toString ($values.checkHook).enabled) "false" }}
{{- $secrets := list $values.tls.client.existingSecret $values.tls.peer.existingSecret $values.auth.existingSecret $values.auth.jwtSecret }}
{{- if $values.backup.enabled }}{{ $secrets = concat $secrets (list $values.backup.envSecret $values.backup.identitySecret) }}{{ end }}
{{- range $values.auth.users }}{{ $secrets = append $secrets (.passwordSecret).name }}{{ end }}
{{- range compact $secrets }}
{{- if not (lookup "v1" "Secret" $.Release.Namespace .) }}
{{- fail (printf "There is no secret %s. Create it first. If this very upgrade creates it, set checkHook.enabled=false." .) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- /* Kubernetes replaces the last pod first, even while others are down. A pod is ready only with a quorum. */}}
{{- if and (include "quorate.changesPods" .) (ne (toString (.Values.updateStrategy).type) "OnDelete") }}
{{- $count := min (lookup "apps/v1" "StatefulSet" .Release.Namespace $name).spec.replicas (include "quorate.replicas" .) | int }}
{{- $down := list }}
{{- range $ordinal := until $count }}
{{- $pod := printf "%s-%d" $name $ordinal }}
{{- $conditions := lookup "v1" "Pod" $.Release.Namespace $pod | dig "status" "conditions" list }}
{{- $isReady := false }}
{{- range $conditions }}{{ $isReady = or $isReady (and (eq .type "Ready") (eq .status "True")) }}{{ end }}
{{- if not $isReady }}{{ $down = append $down $pod }}{{ end }}
{{- end }}
{{- $last := printf "%s-%d" $name (sub $count 1) }}
{{- $others := without $down $last }}
{{- if and $others (lt (len $down) $count) (le (sub $count (add1 (len $others))) (div $count 2)) }}
{{- fail (printf "This upgrade would restart %s while %s is not ready, which costs the quorum. Nothing was changed. Repeat it when all pods are ready. If the upgrade is the repair, see \"Upgrade to repair a pod\" in docs/operate/helm.md." $last (join " and " $others)) }}
{{- end }}
{{- end }}
