# In the repository, docs/tasks/helm.md has the commands, and docs/reference/chart.md explains how these values work together.

# The number of members: 1, 3, 5 or 7. The default is 3. Change it with `helm upgrade`, never with `kubectl scale`.
replicas:

# With OnDelete, an upgrade restarts no pod, and you delete them in an order of your own.
updateStrategy: {type: RollingUpdate}

image:
  # Required: the image in a registry of yours, such as registry.example.com/quorate/etcd.
  repository: ""
  # The default is the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Objects are named RELEASE-NAME, or RELEASE if that contains NAME. The default name is quorate.
nameOverride: ""
fullnameOverride: ""
clusterDomain: cluster.local

# Whether pods that are all empty found a cluster (new), or wait (existing). With auto, that is new until an upgrade finds a ready pod.
initialClusterState: auto

# Further flags of the server, without their dashes, such as {auto-compaction-retention: 1h}. Only prefix-quotas may be a list.
settings:
  # Near the quota, members drop the history that is older than this, and free its space. 0 turns this off.
  auto-free-retention: 5m
extraEnv: []

# Kubernetes does not let these change after the installation.
persistence:
  size: 8Gi
  # The default is global.defaultStorageClass, or else that of the cluster. "-" is for volumes without a class.
  storageClass: ""
  selector: {}
  accessModes: [ReadWriteOnce]
  labels: {}
  annotations: {}

# Each side takes its certificate from existingSecret, or else from cert-manager.
tls:
  # For cert-manager, such as {name: my-authority, kind: ClusterIssuer}. The issuer must fill in ca.crt.
  issuerRef: {}
  client:
    enabled: false
    # Whether clients need a certificate from the same authority.
    requireCertificate: false
    existingSecret: ""
    # The keys in the secret.
    keys: {cert: tls.crt, key: tls.key, ca: ca.crt}
  peer:
    enabled: false
    existingSecret: ""
    keys: {cert: tls.crt, key: tls.key, ca: ca.crt}
    # The common name in existingSecret. If it is set, peers are recognized by it, and not by reverse lookups of their addresses.
    commonName: ""

auth:
  # The default is false.
  enabled:
  # The secret with root's password. Without one, the chart makes a secret, and keeps it when it is uninstalled.
  existingSecret: ""
  existingSecretKey: etcd-root-password
  # simple or jwt. For jwt, the chart makes a key unless jwtSecret names a secret with an RSA key in jwt-token.pem.
  token: simple
  jwtSecret: ""
  # Such as {app: {passwordSecret: {name: app, key: password}, roles: [app]}}. A user without a password needs a certificate.
  users: {}
  # Such as {app: [{access: readwrite, prefix: /app/}, {access: read, key: version}]}.
  roles: {}

# Runs `etcdutl backup follow`.
backup:
  enabled: false
  # s3://BUCKET/PREFIX. Without it, the store is on a volume, which stays when the chart is uninstalled.
  store: ""
  size: 20Gi
  storageClass: ""
  # A secret with variables for S3, such as AWS_ACCESS_KEY_ID.
  envSecret: ""
  serviceAccountName: ""
  keep: 7d
  keepDaily: 30d
  # Public keys of age, to which the backup is encrypted.
  recipients: []
  extraArgs: []
  resources: {}

# The job that restores pod 0. These are only for `helm template --is-upgrade`; see docs/tasks/restore-helm.md.
restore:
  # Set one of these three: a point of the backup (latest, a revision or a time), the path of a snapshot within `claim`, or
  # the name of a pod that still has its data.
  at: ""
  snapshot: ""
  survivor: ""
  # The claim with the snapshot, or with the backup of another release.
  claim: ""
  # The timeline of the backup; 0 for the newest.
  timeline: 0
  # For an encrypted backup: a secret with private keys of age, under the name key.txt.
  identitySecret: ""
  # Raises the revision by this much and marks it as compacted, so that clients with caches start over.
  bumpRevision: 0
  extraArgs: []

# The job that tries the image, the secrets and the settings of an upgrade before any member gets them.
checkHook:
  enabled: true

# The job that removes members before their pods go.
scaleHook:
  enabled: true
  # How long it waits for the members that stay to be healthy.
  wait: 1m

# This also takes externalTrafficPolicy, loadBalancerClass, loadBalancerIP and loadBalancerSourceRanges, as in a Service.
service:
  # The default is ClusterIP.
  type: ""
  annotations: {}

serviceMonitor:
  enabled: false
  interval: 30s
  labels: {}

# Lets only members reach the peer port.
networkPolicy:
  enabled: true
  # The sources that may reach the client port besides the chart's own pods, as in a NetworkPolicy. Empty means all.
  clients: []
  # The same for the port with the metrics.
  metrics: []
  # Rules for the members' own connections, as in a NetworkPolicy. They must admit DNS and the other members. Empty means all.
  egress: []

podDisruptionBudget:
  enabled: true

resources:
  requests: {cpu: 100m, memory: 256Mi}
podLabels: {}
podAnnotations: {}
priorityClassName: ""
# The default prefers a node of its own for each member.
affinity: {}
topologySpreadConstraints: []

# These apply to the jobs and the backup, too.
nodeSelector: {}
tolerations: []
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}

# For a subchart: the keys that only the parent needs, which this chart ignores. These are those of APISIX and Milvus.
parentKeys: [auth.tls, containerSecurityContext, livenessProbe, name, pdb, prefix, readinessProbe, timeout]
