# TLS from cert-manager, users, a backup in S3 and monitoring.
replicas: 1
tls:
  issuerRef: {name: test, kind: Issuer}
  client: {enabled: true, requireCertificate: true}
  peer: {enabled: true}
auth:
  enabled: true
  users:
    app:
      passwordSecret: {name: app, key: password}
      roles: [app]
    viewer:
      roles: [app]
  roles:
    app:
      - {access: readwrite, prefix: /app/}
      - {access: read, key: version}
backup:
  enabled: true
  store: s3://bucket/demo
  envSecret: s3
  extraArgs: [--flush-interval=200ms]
serviceMonitor:
  enabled: true
  labels: {release: prometheus}
settings:
  quota-backend-bytes: 8589934592
  # New members get a snapshot.
  snapshot-count: 5
  snapshot-catchup-entries: 8
