{{- /* Refuses to take over a release of Bitnami's chart with values that would lose its volumes or open it. It renders nothing. */}}
{{- $name := include "quorate.fullname" . }}
{{- $values := .Values }}
{{- $needs := list }}

{{- if and .Release.IsUpgrade (not (lookup "apps/v1" "StatefulSet" .Release.Namespace $name)) }}
{{- range (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items }}
{{- $labels := .metadata.labels | default dict }}
{{- if and (eq (get $labels "app.kubernetes.io/instance") $.Release.Name) (has (get $labels "app.kubernetes.io/name") (list "etcd" (include "quorate.name" $))) }}
{{- /* A parent may have further clusters, each under an alias of its own. */}}
{{- if or (not (contains "/charts/" $.Template.BasePath)) (eq (get $labels "app.kubernetes.io/name") (include "quorate.name" $)) }}
{{- fail (printf "This upgrade would replace the StatefulSet %s by an empty one named %s. Keep nameOverride and fullnameOverride; for a release of Bitnami's chart, pass values-bitnami.yaml." .metadata.name $name) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- if include "quorate.isTakeover" . }}
{{- $set := (lookup "apps/v1" "StatefulSet" .Release.Namespace $name).spec }}
{{- $selector := include "quorate.selector" (list . "etcd") | fromYaml }}
{{- if or (ne (toJson $set.selector.matchLabels) (toJson $selector)) (ne $set.podManagementPolicy "Parallel") (not $set.volumeClaimTemplates) }}
{{- fail (printf "The StatefulSet %s has another selector, is OrderedReady, or has no volumes, and Kubernetes cannot change that. Restore its snapshot into a new release." $name) }}
{{- end }}
{{- $container := first $set.template.spec.containers }}
{{- if or $container.envFrom (toJson $container.volumeMounts | contains `"name":"configuration"`) }}
{{- fail "The members have settings in a file, a ConfigMap or a secret, which may demand certificates. Move them to extraEnvVars of Bitnami's chart first." }}
{{- end }}

{{- /* The members' settings as text, with flags spelled like variables. */}}
{{- $settings := list $container.command $container.args | toJson | upper | replace "--" "ETCD_" | replace "-" "_" }}
{{- range $container.env }}
{{- if or .valueFrom (not (has (.value | default "") (list "" "false"))) }}{{ $settings = print $settings " " .name }}{{ end }}
{{- end }}
{{- if regexMatch "ETCD_(PEER_)?AUTO_TLS" $settings }}
{{- fail "The members make their own certificates, which this chart does not. Restore their snapshot into a new release." }}
{{- end }}
{{- if ne (int $set.replicas) (include "quorate.replicas" . | int) }}
{{- $needs = append $needs (printf "replicas: %v" $set.replicas) }}
{{- end }}
{{- range $side, $variable := dict "client" "ETCD_CERT_FILE" "peer" "ETCD_PEER_CERT_FILE" }}
{{- if ne (contains $variable $settings) (get $values.tls $side).enabled }}
{{- $needs = append $needs (printf "tls.%s.enabled: %v" $side (contains $variable $settings)) }}
{{- end }}
{{- end }}
{{- /* An authority alone makes etcd demand certificates. */}}
{{- if and (regexMatch "ETCD_(TRUSTED_CA_FILE|CLIENT_CERT_AUTH)" $settings) (not $values.tls.client.requireCertificate) }}
{{- $needs = append $needs "tls.client.requireCertificate: true" }}
{{- end }}
{{- $new := include "quorate.memberPod" . | upper | replace "--" "ETCD_" | replace "-" "_" }}
{{- range regexFindAll "ETCD_(CLIENT|PEER)_(CERT_ALLOWED_(CN|HOSTNAME)|CRL_FILE)" $settings -1 }}
{{- if not (contains . $new) }}{{ $needs = append $needs (printf "extraEnv: with %s" .) }}{{ end }}
{{- end }}
{{- if and (contains "ETCD_ROOT_PASSWORD" $settings) (not (include "quorate.hasAuth" .)) }}
{{- $needs = append $needs "auth.enabled: true" }}
{{- end }}

{{- with (lookup "networking.k8s.io/v1" "NetworkPolicy" .Release.Namespace $name).spec }}
{{- $policy := $values.networkPolicy }}
{{- if not $policy.enabled }}{{ $needs = append $needs "networkPolicy.enabled: true" }}{{ end }}
{{- /* Bitnami's first rule is that for the client port. */}}
{{- with (.ingress | default (list dict) | first).from }}
{{- if not $policy.clients }}{{ $needs = append $needs (printf "networkPolicy.clients: %s" (toJson .)) }}{{ end }}
{{- if not $policy.metrics }}{{ $needs = append $needs "networkPolicy.metrics: the same, and your Prometheus" }}{{ end }}
{{- end }}
{{- if and (has "Egress" .policyTypes) (not (has (dict) (.egress | default list))) (not $policy.egress) }}
{{- $needs = append $needs (printf "networkPolicy.egress: %s" (toJson .egress)) }}
{{- end }}
{{- end }}

{{- with (lookup "v1" "Service" .Release.Namespace $name).spec }}
{{- range $field, $old := pick . "type" "loadBalancerClass" "loadBalancerIP" "loadBalancerSourceRanges" }}
{{- if and (ne (toJson $old) `"ClusterIP"`) (not (get $values.service $field)) }}
{{- $needs = append $needs (printf "service.%s: %s" $field (toJson $old)) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- with $needs }}
{{- fail (printf "To keep what the release has, the takeover needs these values. Nothing was changed.\n  %s" (join "\n  " .)) }}
{{- end }}
