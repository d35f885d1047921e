# What a parent chart keeps under etcd: some of Bitnami's values, and some of its own.
etcd:
  enabled: true
  image: {registry: docker.io, repository: other/etcd, tag: latest}
  replicaCount: 1
  service: {port: 2379}
  autoCompactionRetention: 1h
  auth: {rbac: {create: false}, tls: {enabled: false}}
  prefix: /parent
  timeout: 30
