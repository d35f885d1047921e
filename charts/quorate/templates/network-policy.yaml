{{- if .Values.networkPolicy.enabled }}
{{- $members := include "quorate.selector" (list . "etcd") | fromYaml -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "quorate.metadata" (list . "etcd" "") | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{ toJson $members }}
  policyTypes: [Ingress{{ if .Values.networkPolicy.egress }}, Egress{{ end }}]
  {{- with .Values.networkPolicy.egress }}
  egress: {{ toJson . }}
  {{- end }}
  ingress:
    - ports: [{port: 2379}]
      {{- with .Values.networkPolicy.clients }}
      from:
        - podSelector:
            matchLabels: {{ omit $members "app.kubernetes.io/component" | toJson }}
        {{- range . }}
        - {{ toJson . }}
        {{- end }}
      {{- end }}
    # The peer port knows no users: what reaches it can change data and members.
    - ports: [{port: 2380}]
      from:
        - podSelector:
            matchLabels: {{ toJson $members }}
    - ports: [{port: 2381}]
      {{- with .Values.networkPolicy.metrics }}
      from: {{ toJson . }}
      {{- end }}
{{- end }}
