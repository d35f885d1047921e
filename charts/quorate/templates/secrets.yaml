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
