{{- $name := include "quorate.fullname" . }}
{{- $auth := .Values.auth }}
{{- if and (include "quorate.hasAuth" .) (not $auth.existingSecret) }}
{{- $old := lookup "v1" "Secret" .Release.Namespace $name }}
---
apiVersion: v1
kind: Secret
metadata:
  {{- include "quorate.metadata" (list . "etcd" "") | nindent 2 }}
  annotations:
    # The volumes outlast the release, and so must their password.
    helm.sh/resource-policy: keep
data:
  {{ quote $auth.existingSecretKey }}: {{ dig "data" $auth.existingSecretKey (($auth.rbac).rootPassword | default (randAlphaNum 32) | b64enc) $old | quote }}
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
