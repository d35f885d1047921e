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
{{- end -}}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "quorate.metadata" (list . "users" "-users") | nindent 2 }}
data:
  users.json: {{ dict "users" $users "roles" $auth.roles | toJson | quote }}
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
    metadata:
      labels:
        {{- include "quorate.selector" (list . "users") | nindent 8 }}
    spec:
      {{- include "quorate.pod" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: users
          {{- include "quorate.container" . | nindent 10 }}
          # The login waits for the cluster.
          command: [etcdctl, auth, apply, /etc/etcd/users/users.json, --dial-timeout=1m, --command-timeout=30s]
          env:
            {{- include "quorate.toolEnv" . | nindent 12 }}
          resources:
            requests: {cpu: 10m, memory: 32Mi}
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - {name: users, mountPath: /etc/etcd/users, readOnly: true}
            {{- include "quorate.clientTlsMount" . | nindent 12 }}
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
        {{- include "quorate.toolTlsVolume" . | nindent 8 }}
{{- end }}
