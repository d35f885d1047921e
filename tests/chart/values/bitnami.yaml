# A release of Bitnami's chart that admits only some clients. Its image is plain etcd, so the probes need no scripts.
global: {security: {allowInsecureImages: true}}
image: {registry: registry.example.com, repository: bitnami/etcd}
replicaCount: 3
auth:
  rbac: {create: true, rootPassword: from the old release}
  client: &tls {secureTransport: true, existingSecret: certificates, certFilename: tls.crt, certKeyFilename: tls.key, caFilename: ca.crt}
  peer: *tls
service: {type: NodePort}
networkPolicy: {allowExternal: false, allowExternalEgress: false}
# With this, scaling down deletes the claims.
persistentVolumeClaimRetentionPolicy: {enabled: true, whenScaled: Delete}
resourcesPreset: none
livenessProbe: {enabled: false}
customReadinessProbe: {tcpSocket: {port: 2379}}
