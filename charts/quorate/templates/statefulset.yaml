{{- $name := include "quorate.fullname" . }}
{{- $tls := .Values.tls }}
{{- $hasJwt := and .Values.auth.enabled (eq .Values.auth.token "jwt") -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "quorate.metadata" (list . "etcd" "") | nindent 2 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-headless
  # No member is ready before a quorum runs.
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate}
  selector:
    matchLabels:
      {{- include "quorate.selector" (list . "etcd") | nindent 6 }}
  template:
    metadata:
      labels: {{ merge (include "quorate.selector" (list . "etcd") | fromYaml) .Values.podLabels | toJson }}
      {{- with .Values.podAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      {{- include "quorate.pod" . | nindent 6 }}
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
                    {{- include "quorate.selector" (list . "etcd") | nindent 20 }}
      {{- end }}
      containers:
        - name: etcd
          {{- include "quorate.container" . | nindent 10 }}
          command: [etcd]
          args:
            - --name=$(POD_NAME)
            - --data-dir=/var/lib/etcd/data
            - --listen-client-urls={{ $tls.client.enabled | ternary "https" "http" }}://0.0.0.0:2379
            - --listen-peer-urls={{ $tls.peer.enabled | ternary "https" "http" }}://0.0.0.0:2380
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
            {{- if $tls.peer.enabled }}
            - --peer-cert-file=/etc/etcd/peer/cert.pem
            - --peer-key-file=/etc/etcd/peer/key.pem
            - --peer-trusted-ca-file=/etc/etcd/peer/ca.pem
            - --peer-client-cert-auth
            {{- with include "quorate.peerName" . }}
            - {{ printf "--peer-cert-allowed-cn=%s" . | quote }}
            - --peer-skip-client-san-verification
            {{- end }}
            {{- end }}
            {{- if $hasJwt }}
            - --auth-token=jwt,priv-key=/etc/etcd/jwt/jwt-token.pem,sign-method=RS256,ttl=10m
            {{- end }}
            {{- range $flag, $value := .Values.settings }}
            {{- /* As text, a large number would have an exponent. */}}
            - {{ printf "--%s=%s" $flag (kindIs "string" $value | ternary $value (toJson $value)) | quote }}
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: POD_UID
              valueFrom:
                fieldRef: {fieldPath: metadata.uid}
            - name: ETCD_INITIAL_CLUSTER
              valueFrom:
                configMapKeyRef: {name: {{ $name }}-members, key: initial-cluster}
            - name: ETCD_INITIAL_CLUSTER_STATE
              valueFrom:
                configMapKeyRef: {name: {{ $name }}-members, key: initial-cluster-state}
            {{- range .Values.extraEnv }}
            - {{ toJson . }}
            {{- end }}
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
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 3
          resources: {{ toJson .Values.resources }}
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - {name: data, mountPath: /var/lib/etcd}
            - {name: tmp, mountPath: /tmp}
            {{- include "quorate.clientTlsMount" . | nindent 12 }}
            {{- if $tls.peer.enabled }}
            - {name: peer-tls, mountPath: /etc/etcd/peer, readOnly: true}
            {{- end }}
            {{- if $hasJwt }}
            - {name: jwt, mountPath: /etc/etcd/jwt, readOnly: true}
            {{- end }}
      volumes:
        - {name: tmp, emptyDir: {}}
        {{- if $tls.client.enabled }}
        {{- include "quorate.tlsVolume" (list . "client" (list "cert" "key" "ca")) | nindent 8 }}
        {{- end }}
        {{- if $tls.peer.enabled }}
        {{- include "quorate.tlsVolume" (list . "peer" (list "cert" "key" "ca")) | nindent 8 }}
        {{- end }}
        {{- if $hasJwt }}
        - name: jwt
          secret:
            secretName: {{ .Values.auth.jwtSecret | default (printf "%s-jwt-token" $name) | quote }}
            defaultMode: 0440
        {{- end }}
  volumeClaimTemplates:
    {{- with .Values.persistence }}
    - metadata:
        name: data
        {{- with .labels }}
        labels: {{ toJson . }}
        {{- end }}
        {{- with .annotations }}
        annotations: {{ toJson . }}
        {{- end }}
      spec:
        accessModes: {{ toJson .accessModes }}
        {{- with .storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ quote .size }}}
    {{- end }}
