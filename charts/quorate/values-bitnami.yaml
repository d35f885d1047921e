# Takes over a release of Bitnami's etcd chart with its defaults; see docs/tasks/helm.md in the repository.
# Also set replicas, persistence and tls as that release has them; "Bitnami's values" in docs/reference/chart.md translates them.

# This gives the same names, selector and peer URLs.
nameOverride: etcd

# The password and the key for tokens stay in their secrets. Set create to false if the release has that.
auth:
  rbac: {create: true}
  token: jwt

# The owner of the files on the volumes.
podSecurityContext:
  runAsUser: 1001
  runAsGroup: 1001
  fsGroup: 1001

tls:
  client:
    keys: {cert: cert.pem, key: key.pem}
  peer:
    keys: {cert: cert.pem, key: key.pem}
