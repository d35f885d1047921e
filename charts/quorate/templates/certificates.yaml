{{- $name := include "quorate.fullname" . }}
{{- $client := .Values.tls.client }}
{{- $isIssued := dict "client" (and $client.enabled (not $client.existingSecret)) "peer" (eq (include "quorate.peerTls" .) "issuer") }}
{{- range $side := list "client" "peer" }}
{{- if get $isIssued $side }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "quorate.metadata" (list $ "etcd" (printf "-%s" $side)) | nindent 2 }}
spec:
  secretName: {{ $name }}-{{ $side }}-tls
  issuerRef: {{ toJson $.Values.tls.issuerRef }}
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  usages: [digital signature, server auth, client auth]
  {{- if eq $side "peer" }}
  commonName: {{ include "quorate.peerName" $ }}
  {{- end }}
  dnsNames:
    - "*.{{ include "quorate.domain" $ }}"
    {{- if eq $side "client" }}
    - localhost
    {{- range $service := list $name (printf "%s-headless" $name) }}
    - {{ $service }}
    - {{ $service }}.{{ $.Release.Namespace }}
    - {{ $service }}.{{ $.Release.Namespace }}.svc
    - {{ $service }}.{{ $.Release.Namespace }}.svc.{{ $.Values.clusterDomain }}
    {{- end }}
  ipAddresses: [127.0.0.1]
    {{- end }}
{{- end }}
{{- end }}
