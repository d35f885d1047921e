{{- $name := include "quorate.fullname" . }}
{{- $auth := .Values.auth }}
{{- if and (include "quorate.hasAuth" .) (not $auth.existingSecret) }}
{{- $old := lookup "v1" "Secret" .Release.Namespace $name }}
{{- /* The cluster has the password that is in the secret, and no value can change it there. */}}
{{- $stored := dig "data" $auth.existingSecretKey "" $old }}
{{- $given := ($auth.rbac).rootPassword }}
{{- if and $stored $given (ne $stored (b64enc $given)) }}
{{- fail (printf "auth.rbac.rootPassword differs from the password in the secret %s. To change it, first run `etcdctl user passwd root` and update that secret." $name) }}
{{- end }}
{{- if and (not $stored) $old.data (lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-users" $name)) }}
{{- fail (printf "The secret %s has no key %s, so this upgrade would lose the password of root. Copy it to that key first, or keep auth.existingSecretKey." $name $auth.existingSecretKey) }}
{{- end }}
---
apiVersion: v1
kind: Secret
metadata:
  {{- include "quorate.metadata" (list . "etcd" "") | nindent 2 }}
  annotations:
    # The volumes outlast the release, and so must their password.
    helm.sh/resource-policy: keep
data:
  {{ quote $auth.existingSecretKey }}: {{ $stored | default ($given | default (randAlphaNum 32) | b64enc) | quote }}
{{- end }}
{{- if eq (include "quorate.peerTls" .) "chart" }}
{{- $domain := include "quorate.domain" . }}
{{- $old := lookup "v1" "Secret" .Release.Namespace (printf "%s-peer-tls" $name) }}
---
apiVersion: v1
kind: Secret
metadata:
  {{- include "quorate.metadata" (list . "etcd" "-peer-tls") | nindent 2 }}
  annotations:
    # It tells a later installation that the volumes are those of a cluster with peer TLS.
    helm.sh/resource-policy: keep
    quorate/domain: {{ quote $domain }}
{{- if eq (dig "metadata" "annotations" "quorate/domain" "" $old) $domain }}
data: {{ toJson $old.data }}
{{- else }}
{{- /* Nothing would renew the certificate, so it lasts a century. The key of its authority is discarded. */}}
{{- $authority := genCA (printf "%s-peer-ca" $name) 36500 }}
{{- $certificate := genSignedCert (include "quorate.peerName" .) nil (list (printf "*.%s" $domain)) 36500 $authority }}
data:
  ca.crt: {{ b64enc $authority.Cert }}
  tls.crt: {{ b64enc $certificate.Cert }}
  tls.key: {{ b64enc $certificate.Key }}
{{- end }}
{{- end }}
{{- if and (include "quorate.hasJwt" .) (not $auth.jwtSecret) }}
{{- $key := lookup "v1" "Secret" .Release.Namespace (printf "%s-jwt-token" $name) | dig "data" "jwt-token.pem" "" }}
---
apiVersion: v1
kind: Secret
metadata:
  {{- include "quorate.metadata" (list . "etcd" "-jwt-token") | nindent 2 }}
data:
  jwt-token.pem: {{ if $key }}{{ quote $key }}{{ else }}{{ genPrivateKey "rsa" | b64enc | quote }}{{ end }}
{{- end }}
