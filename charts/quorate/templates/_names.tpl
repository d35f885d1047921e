{{/* Names, labels and URLs. They follow Bitnami's chart, so that a release of it can be upgraded to this one. */}}

{{- define "quorate.name" -}}
{{ .Values.nameOverride | default .Chart.Name }}
{{- end }}

{{- define "quorate.fullname" -}}
{{- $name := include "quorate.name" . -}}
{{ .Values.fullnameOverride | default (contains $name .Release.Name | ternary .Release.Name (printf "%s-%s" .Release.Name $name)) }}
{{- end }}

{{/* Takes the root and a component: etcd for the members, or backup, bootstrap, check, restore, scale, users or verify. */}}
{{- define "quorate.selector" -}}
{{- $root := first . -}}
app.kubernetes.io/name: {{ include "quorate.name" $root | quote }}
app.kubernetes.io/instance: {{ $root.Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{/* Takes the root, a component, and the end of the object's name. */}}
{{- define "quorate.metadata" -}}
{{- $root := first . -}}
name: {{ include "quorate.fullname" $root }}{{ last . }}
namespace: {{ $root.Release.Namespace | quote }}
labels:
  {{- include "quorate.selector" (initial .) | nindent 2 }}
  app.kubernetes.io/version: {{ $root.Chart.AppVersion | quote }}
  app.kubernetes.io/managed-by: {{ $root.Release.Service }}
  helm.sh/chart: {{ printf "%s-%s" $root.Chart.Name $root.Chart.Version | replace "+" "_" }}
{{- end }}

{{/* The domain in which each member's pod has its name. */}}
{{- define "quorate.domain" -}}
{{ include "quorate.fullname" . }}-headless.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* Takes the root and the name of a pod. */}}
{{- define "quorate.clientUrl" -}}
{{ (first .).Values.tls.client.enabled | ternary "https" "http" }}://{{ last . }}.{{ include "quorate.domain" (first .) }}:2379
{{- end }}

{{- define "quorate.peerUrl" -}}
{{ include "quorate.peerScheme" (first .) }}://{{ last . }}.{{ include "quorate.domain" (first .) }}:2380
{{- end }}

{{- define "quorate.endpoints" -}}
{{- range $ordinal := until (include "quorate.replicas" . | int) -}}
{{ if $ordinal }},{{ end }}{{ include "quorate.clientUrl" (list $ (printf "%s-%d" (include "quorate.fullname" $) $ordinal)) }}
{{- end }}
{{- end }}

{{- define "quorate.initialCluster" -}}
{{- range $ordinal := until (include "quorate.replicas" . | int) -}}
{{- $pod := printf "%s-%d" (include "quorate.fullname" $) $ordinal -}}
{{ if $ordinal }},{{ end }}{{ $pod }}={{ include "quorate.peerUrl" (list $ $pod) }}
{{- end }}
{{- end }}

{{- define "quorate.rootSecret" -}}
{{ .Values.auth.existingSecret | default (include "quorate.fullname" .) }}
{{- end }}

{{/* The common name by which peers recognize each other; empty if they go by their addresses. */}}
{{- define "quorate.peerName" -}}
{{ if .Values.tls.peer.existingSecret }}{{ .Values.tls.peer.commonName }}{{ else }}{{ include "quorate.fullname" . }}-peer{{ end }}
{{- end }}
