{{- $labels := dict "app.kubernetes.io/name" "etcd" "app.kubernetes.io/instance" "demo" "app.kubernetes.io/component" "etcd" | toJson }}
{{- $ports := "[{name: client, port: 2379, targetPort: client}, {name: peer, port: 2380, targetPort: peer}]" }}
{{- $domain := printf "demo-etcd-headless.%s.svc.cluster.local" .Release.Namespace -}}
{{ if .Values.auth.rbac.create -}}
apiVersion: v1
kind: Secret
metadata: {name: demo-etcd}
data: {etcd-root-password: {{ b64enc .Values.auth.rbac.rootPassword }}}
{{- end }}
---
apiVersion: v1
kind: Secret
metadata: {name: demo-etcd-jwt-token}
data: {jwt-token.pem: {{ genPrivateKey "rsa" | b64enc }}}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: demo-etcd}
---
apiVersion: v1
kind: Service
metadata: {name: demo-etcd-headless}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{ $labels }}
  ports: {{ $ports }}
---
apiVersion: v1
kind: Service
metadata: {name: demo-etcd}
spec:
  type: NodePort
  selector: {{ $labels }}
  ports: {{ $ports }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: demo-etcd}
spec:
  podSelector: {matchLabels: {{ $labels }}}
  policyTypes: [Ingress, Egress]
  ingress:
    - ports: [{port: 2379}, {port: 2380}]
      from: [{podSelector: {matchLabels: {demo-etcd-client: "true"}}}, {podSelector: {matchLabels: {{ $labels }}}}]
  egress:
    - ports: [{port: 53, protocol: UDP}, {port: 2380}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: demo-etcd, labels: {{ $labels }}}
spec:
  replicas: {{ .Values.replicaCount }}
  serviceName: demo-etcd-headless
  podManagementPolicy: Parallel
  {{- with .Values.persistentVolumeClaimRetentionPolicy }}
  persistentVolumeClaimRetentionPolicy: {whenScaled: {{ .whenScaled }}}
  {{- end }}
  selector: {matchLabels: {{ $labels }}}
  template:
    metadata: {labels: {{ $labels }}}
    spec:
      serviceAccountName: demo-etcd
      securityContext: {runAsNonRoot: true, runAsUser: 1001, fsGroup: 1001, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: etcd
          image: {{ .Values.image.registry }}/{{ .Values.image.repository }}:{{ .Values.image.tag }}
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
          command: [etcd]
          env:
            - {name: ETCD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: ETCD_DATA_DIR, value: /bitnami/etcd/data}
            - {name: ETCD_AUTH_TOKEN, value: "jwt,priv-key=/token/jwt-token.pem,sign-method=RS256,ttl=10m"}
            - {name: ETCD_LISTEN_CLIENT_URLS, value: "https://0.0.0.0:2379"}
            - {name: ETCD_LISTEN_PEER_URLS, value: "https://0.0.0.0:2380"}
            - {name: ETCD_ADVERTISE_CLIENT_URLS, value: "https://$(ETCD_NAME).{{ $domain }}:2379"}
            - {name: ETCD_INITIAL_ADVERTISE_PEER_URLS, value: "https://$(ETCD_NAME).{{ $domain }}:2380"}
            - {name: ETCD_INITIAL_CLUSTER_TOKEN, value: etcd-cluster-k8s}
            - name: ETCD_INITIAL_CLUSTER
              value: {{ range until (int .Values.replicaCount) }}{{ if . }},{{ end }}demo-etcd-{{ . }}=https://demo-etcd-{{ . }}.{{ $domain }}:2380{{ end }}
            {{- if .Values.auth.rbac.create }}
            - {name: ETCD_ROOT_PASSWORD_FILE, value: /root-password}
            {{- end }}
            - {name: ETCD_CERT_FILE, value: /certificates/tls.crt}
            - {name: ETCD_KEY_FILE, value: /certificates/tls.key}
            - {name: ETCD_TRUSTED_CA_FILE, value: /certificates/ca.crt}
            - {name: ETCD_PEER_CERT_FILE, value: /certificates/tls.crt}
            - {name: ETCD_PEER_KEY_FILE, value: /certificates/tls.key}
            - {name: ETCD_PEER_TRUSTED_CA_FILE, value: /certificates/ca.crt}
          ports: [{name: client, containerPort: 2379}, {name: peer, containerPort: 2380}]
          readinessProbe: {tcpSocket: {port: 2379}}
          volumeMounts:
            - {name: data, mountPath: /bitnami/etcd}
            - {name: token, mountPath: /token}
            - {name: certificates, mountPath: /certificates}
      volumes:
        - {name: token, secret: {secretName: demo-etcd-jwt-token}}
        - {name: certificates, secret: {secretName: certificates}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 8Gi}}}
