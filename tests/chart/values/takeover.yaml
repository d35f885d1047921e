# The values that keep what bitnami.yaml has.
image: {repository: registry.example.com/quorate/etcd}
tls:
  client: {enabled: true, requireCertificate: true, existingSecret: certificates, keys: &keys {cert: tls.crt, key: tls.key}}
  peer: {enabled: true, existingSecret: certificates, keys: *keys}
service: {type: NodePort}
networkPolicy:
  clients: &clients [{podSelector: {matchLabels: {demo-etcd-client: "true"}}}]
  metrics: *clients
  egress: [{ports: [{port: 53, protocol: UDP}, {port: 2380}]}]
