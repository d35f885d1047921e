{{/* The pod that applies the users. Takes the root, the files with passwords, and its restart policy. */}}
{{- define "quorate.usersPod" -}}
{{- $passwords := index . 1 -}}
{{- $restartPolicy := last . -}}
{{- with first . -}}
metadata:
  labels:
    {{- include "quorate.selector" (list . "users") | nindent 4 }}
spec:
  {{- include "quorate.pod" . | nindent 2 }}
  restartPolicy: {{ $restartPolicy }}
  containers:
    - name: users
      {{- include "quorate.container" . | nindent 6 }}
      # The login waits for the cluster.
      command: [etcdctl, auth, apply, /etc/etcd/users/users.json, --marker-role=managed-by-helm, --dial-timeout=1m, --command-timeout=30s]
      env:
        {{- include "quorate.toolEnv" . | nindent 8 }}
      resources:
        requests: {cpu: 10m, memory: 32Mi}
      terminationMessagePolicy: FallbackToLogsOnError
      volumeMounts:
        - {name: users, mountPath: /etc/etcd/users, readOnly: true}
        {{- include "quorate.clientTlsMount" . | nindent 8 }}
  volumes:
    - name: users
      projected:
        defaultMode: 0440
        sources:
          - configMap: {name: {{ include "quorate.fullname" . }}-users}
          {{- range $passwords }}
          - secret:
              name: {{ quote .name }}
              items: [{key: {{ quote .key }}, path: {{ .path }}}]
          {{- end }}
    {{- include "quorate.toolTlsVolume" . | nindent 4 }}
{{- end }}
{{- end }}

{{- if include "quorate.hasAuth" . }}
{{- $auth := .Values.auth }}
{{- $users := dict "root" (dict "passwordFile" "root") }}
{{- $passwords := list (dict "name" (include "quorate.rootSecret" .) "key" $auth.existingSecretKey "path" "root") }}
{{- range $user, $entry := $auth.users }}
{{- $_ := set $users $user (dict "roles" ($entry.roles | default list)) }}
{{- with $entry.passwordSecret }}
{{- /* A user's name need not be that of a file. */}}
{{- $path := printf "password-%d" (len $passwords) }}
{{- $_ := set (get $users $user) "passwordFile" $path }}
{{- $passwords = append $passwords (dict "name" .name "key" .key "path" $path) }}
{{- end }}
{{- end }}
{{- $file := dict "users" $users "roles" $auth.roles | toJson }}
{{- $isOn := include "quorate.isAuthOn" . -}}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "quorate.metadata" (list . "users" "-users") | nindent 2 }}
data:
  users.json: {{ quote $file }}
{{- if not $isOn }}
{{- $pod := include "quorate.usersPod" (list . $passwords "OnFailure") }}
---
# No member is ready before authentication is on, so this cannot be a hook: `helm --wait` and Argo CD run those only afterwards.
# A job is immutable, so it gets another name whenever it has to run again.
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "quorate.metadata" (list . "users" (print $pod $file .Release.Revision | sha256sum | trunc 5 | print "-auth-")) | nindent 2 }}
spec:
  backoffLimit: 1000
  template:
    {{- $pod | nindent 4 }}
{{- end }}
{{- if or $isOn (not (include "quorate.isLive" .)) }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "quorate.metadata" (list . "users" "-users") | nindent 2 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade,post-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 4
  template:
    {{- include "quorate.usersPod" (list . $passwords "Never") | nindent 4 }}
{{- end }}
{{- end }}
