{{/* What the pods of the members and of the tools have in common. */}}

{{- define "quorate.pod" -}}
automountServiceAccountToken: false
# For a service named etcd, Kubernetes would set variables that look like settings.
enableServiceLinks: false
securityContext: {{ toJson .Values.podSecurityContext }}
{{- with .Values.imagePullSecrets }}
imagePullSecrets: {{ toJson . }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{ toJson . }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{ toJson . }}
{{- end }}
{{- end }}

{{/*
The same for the pods that mount the volume of a backup. With SELinux, a pod without a level gets a random one, and relabels the volume
for itself alone. So these pods share one level in each namespace. OpenShift does that by itself, and refuses any other level.
*/}}
{{- define "quorate.podWithBackupVolume" -}}
{{- $context := deepCopy .Values.podSecurityContext -}}
{{- $options := $context.seLinuxOptions | default dict -}}
{{- if not (or (hasKey $options "level") (.Capabilities.APIVersions.Has "security.openshift.io/v1")) -}}
{{- $hash := adler32sum .Release.Namespace | atoi -}}
{{- $level := printf "s0:c%d,c%d" (mod $hash 512) (add 512 (mod (div $hash 65536) 512)) -}}
{{- $_ := set $context "seLinuxOptions" (set $options "level" $level) -}}
{{- end -}}
{{- include "quorate.pod" (dict "Values" (set (omit .Values "podSecurityContext") "podSecurityContext" $context)) -}}
{{- end }}

{{- define "quorate.container" -}}
image: {{ include "quorate.image" . | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext: {{ toJson .Values.securityContext }}
{{- end }}

{{/* The volume with a certificate. Takes the root, the side (client or peer), and which of cert, key and ca it shows. */}}
{{- define "quorate.tlsVolume" -}}
{{- $root := first . -}}
{{- $side := index . 1 -}}
{{- $tls := get $root.Values.tls $side -}}
- name: {{ $side }}-tls
  secret:
    secretName: {{ $tls.existingSecret | default (printf "%s-%s-tls" (include "quorate.fullname" $root) $side) | quote }}
    defaultMode: 0440
    items:
      {{- $keys := $tls.existingSecret | empty | ternary (dict "cert" "tls.crt" "key" "tls.key" "ca" "ca.crt") $tls.keys }}
      {{- range last . }}
      - {key: {{ get $keys . | quote }}, path: {{ . }}.pem}
      {{- end }}
{{- end }}

{{/* How etcdctl and etcdutl reach the members. If those want a certificate, the tools show the members' own. */}}
{{- define "quorate.toolEnv" -}}
- {name: ETCDCTL_ENDPOINTS, value: {{ include "quorate.endpoints" . | quote }}}
{{- if .Values.tls.client.enabled }}
- {name: ETCDCTL_CACERT, value: /etc/etcd/client/ca.pem}
{{- if .Values.tls.client.requireCertificate }}
- {name: ETCDCTL_CERT, value: /etc/etcd/client/cert.pem}
- {name: ETCDCTL_KEY, value: /etc/etcd/client/key.pem}
{{- end }}
{{- end }}
{{- if include "quorate.hasAuth" . }}
- {name: ETCDCTL_USER, value: root}
- name: ETCDCTL_PASSWORD
  valueFrom:
    secretKeyRef: {name: {{ include "quorate.rootSecret" . | quote }}, key: {{ .Values.auth.existingSecretKey | quote }}}
{{- end }}
{{- end }}

{{- define "quorate.clientTlsMount" -}}
{{- if .Values.tls.client.enabled -}}
- {name: client-tls, mountPath: /etc/etcd/client, readOnly: true}
{{- end }}
{{- end }}

{{- define "quorate.toolTlsVolume" -}}
{{- if .Values.tls.client.enabled -}}
{{ include "quorate.tlsVolume" (list . "client" (.Values.tls.client.requireCertificate | ternary (list "cert" "key" "ca") (list "ca"))) }}
{{- end }}
{{- end }}

{{/* The backup process's flags for the store, each with its value if that is a word of its own. */}}
{{- define "quorate.storeArgs" -}}
{{- $isForStore := false }}
{{- range .Values.backup.extraArgs }}
{{- if hasPrefix "-" . }}{{ $isForStore = regexMatch "^--(s3|store)-" . }}{{ end }}
{{- if $isForStore }}
- {{ quote . }}
{{- end }}
{{- end }}
{{- end }}
