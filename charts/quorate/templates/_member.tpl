{{/* A member's pod, and the parts that the job `-check` shares with it. */}}

{{- define "quorate.memberPod" -}}
{{- $name := include "quorate.fullname" . -}}
metadata:
  labels: {{ merge (include "quorate.selector" (list . "etcd") | fromYaml) .Values.podLabels | toJson }}
  {{- with .Values.podAnnotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  {{- include "quorate.pod" . | nindent 2 }}
  serviceAccountName: {{ $name }}
  {{- with .Values.priorityClassName }}
  priorityClassName: {{ quote . }}
  {{- end }}
  {{- with .Values.topologySpreadConstraints }}
  topologySpreadConstraints: {{ toJson . }}
  {{- end }}
  {{- if .Values.affinity }}
  affinity: {{ toJson .Values.affinity }}
  {{- else }}
  affinity:
    podAntiAffinity:
      preferredDuringSchedulingIgnoredDuringExecution:
        - weight: 100
          podAffinityTerm:
            topologyKey: kubernetes.io/hostname
            labelSelector:
              matchLabels:
                {{- include "quorate.selector" (list . "etcd") | nindent 16 }}
  {{- end }}
  containers:
    - name: etcd
      {{- include "quorate.container" . | nindent 6 }}
      command: [etcd]
      args:
        {{- include "quorate.memberArgs" . | nindent 8 }}
      env:
        - name: POD_NAME
          valueFrom:
            fieldRef: {fieldPath: metadata.name}
        - name: ETCD_INITIAL_CLUSTER
          valueFrom:
            configMapKeyRef: {name: {{ $name }}-members, key: initial-cluster}
        - name: ETCD_INITIAL_CLUSTER_STATE
          valueFrom:
            configMapKeyRef: {name: {{ $name }}-founded, key: {{ include "quorate.foundedKey" . }}, optional: true}
        {{- include "quorate.memberEnv" . | nindent 8 }}
      # This has the state until the cluster is known to be founded.
      envFrom:
        - configMapRef: {name: {{ $name }}-members}
      ports:
        - {name: client, containerPort: 2379}
        - {name: peer, containerPort: 2380}
        - {name: metrics, containerPort: 2381}
      # /livez needs no quorum, and is answered while a member waits to join or to heal. It is not answered while a member
      # reads its database, which it also does when it restarts itself to heal. So the limits are an hour and five minutes.
      startupProbe:
        httpGet: {path: /livez, port: metrics}
        periodSeconds: 2
        timeoutSeconds: 2
        failureThreshold: 1800
      livenessProbe:
        httpGet: {path: /livez, port: metrics}
        periodSeconds: 10
        timeoutSeconds: 5
        failureThreshold: 30
      # A rollout stops the next pod when this one is ready, so the cluster must be able to lose another member by then.
      readinessProbe:
        httpGet: {path: "/readyz?include=redundancy{{ if include "quorate.hasAuth" . }}&include=authentication{{ end }}", port: metrics}
        periodSeconds: 5
        timeoutSeconds: {{ include "quorate.quorumSeconds" . }}
        failureThreshold: 3
      {{- if semverCompare ">=1.30.0-0" .Capabilities.KubeVersion.Version }}
      # The nodes need a moment to take the pod out of the service. A connection to its address would hang once it is gone.
      lifecycle:
        preStop:
          sleep: {seconds: 3}
      {{- end }}
      resources: {{ toJson .Values.resources }}
      terminationMessagePolicy: FallbackToLogsOnError
      volumeMounts:
        {{- include "quorate.memberMounts" . | nindent 8 }}
  volumes:
    {{- include "quorate.memberVolumes" . | nindent 4 }}
{{- end }}

{{- define "quorate.memberArgs" -}}
{{- $tls := .Values.tls -}}
- --name=$(POD_NAME)
- --data-dir=/var/lib/etcd/data
- --listen-client-urls={{ $tls.client.enabled | ternary "https" "http" }}://0.0.0.0:2379
- --listen-peer-urls={{ include "quorate.peerScheme" . }}://0.0.0.0:2380
- --listen-metrics-urls=http://0.0.0.0:2381
- --advertise-client-urls={{ include "quorate.clientUrl" (list . "$(POD_NAME)") }}
- --initial-advertise-peer-urls={{ include "quorate.peerUrl" (list . "$(POD_NAME)") }}
- --self-heal
- --join
- --join-incarnation=$(POD_UID)
{{- if $tls.client.enabled }}
- --cert-file=/etc/etcd/client/cert.pem
- --key-file=/etc/etcd/client/key.pem
{{- end }}
{{- if $tls.client.requireCertificate }}
- --trusted-ca-file=/etc/etcd/client/ca.pem
- --client-cert-auth
{{- end }}
{{- if include "quorate.peerTls" . }}
- --peer-cert-file=/etc/etcd/peer/cert.pem
- --peer-key-file=/etc/etcd/peer/key.pem
- --peer-trusted-ca-file=/etc/etcd/peer/ca.pem
- --peer-client-cert-auth
{{- with include "quorate.peerName" . }}
- {{ printf "--peer-cert-allowed-cn=%s" . | quote }}
- --peer-skip-client-san-verification
{{- end }}
{{- end }}
{{- if include "quorate.hasJwt" . }}
- --auth-token=jwt,priv-key=/etc/etcd/jwt/jwt-token.pem,sign-method=RS256,ttl=10m
{{- end }}
{{- include "quorate.settings" . }}
{{- end }}

{{- define "quorate.memberEnv" -}}
- name: POD_UID
  valueFrom:
    fieldRef: {fieldPath: metadata.uid}
{{- range concat (.Values.extraEnv | default list) (.Values.extraEnvVars | default list) }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{- define "quorate.memberMounts" -}}
- {name: data, mountPath: /var/lib/etcd}
- {name: tmp, mountPath: /tmp}
{{- include "quorate.clientTlsMount" . | nindent 0 }}
{{- if include "quorate.peerTls" . }}
- {name: peer-tls, mountPath: /etc/etcd/peer, readOnly: true}
{{- end }}
{{- if include "quorate.hasJwt" . }}
- {name: jwt, mountPath: /etc/etcd/jwt, readOnly: true}
{{- end }}
{{- end }}

{{- define "quorate.memberVolumes" -}}
- {name: tmp, emptyDir: {}}
{{- if .Values.tls.client.enabled }}
{{- include "quorate.tlsVolume" (list . "client" (list "cert" "key" "ca")) | nindent 0 }}
{{- end }}
{{- if include "quorate.peerTls" . }}
{{- include "quorate.tlsVolume" (list . "peer" (list "cert" "key" "ca")) | nindent 0 }}
{{- end }}
{{- if include "quorate.hasJwt" . }}
- name: jwt
  secret:
    secretName: {{ .Values.auth.jwtSecret | default (printf "%s-jwt-token" (include "quorate.fullname" .)) | quote }}
    defaultMode: 0440
{{- end }}
{{- end }}
