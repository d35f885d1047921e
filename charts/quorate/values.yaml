# In the repository, docs/operate/helm.md has the commands. The chart rejects unknown and contradictory values when it is rendered, which
# `helm lint` may only report. Rendering does not validate `settings`, or Kubernetes structures such as `resources`.

# The number of members: 1, 3, 5 or 7. The default is 3. Change it with `helm upgrade`, never with `kubectl scale`.
replicas:

# With OnDelete, an upgrade restarts no pod, and you delete them manually, in the order you choose.
updateStrategy: {type: RollingUpdate}

image:
  # Required: the image in your own registry, such as registry.example.com/quorate/etcd.
  repository: ""
  # The default is the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Objects are named RELEASE-NAME, or RELEASE if that contains NAME. The default name is quorate.
nameOverride: ""
fullnameOverride: ""
clusterDomain: cluster.local

# Whether pods that all have empty volumes bootstrap a cluster (new), or wait (existing). With auto, that is new until the cluster has run.
# The ConfigMap -founded records that, and survives rollbacks.
initialClusterState: auto

# Additional server flags, without their dashes, such as {auto-compaction-retention: 1h}. Only prefix-quotas may be a list.
# Write that list in a values file, because --set splits at commas and drops backslashes. Readiness, backup and scale-down requests time out
# after twice election-timeout, and at least five seconds.
settings:
  # Near the quota, members compact history older than this and defragment. 0 disables it.
  auto-free-retention: 5m
extraEnv: []

# These are immutable after installation.
persistence:
  size: 8Gi
  # The default is global.defaultStorageClass, or else the cluster's default StorageClass. "-" is for volumes without a class.
  storageClass: ""
  selector: {}
  accessModes: [ReadWriteOnce]
  labels: {}
  annotations: {}

# Client and peer certificates each come from existingSecret or from cert-manager. The chart can also generate that of the peers.
# Both need the name *.demo-quorate-headless.NAMESPACE.svc.cluster.local, for the release demo. The client's also needs the Service names
# that clients use, and with requireCertificate also clientAuth, for the jobs and the backup. The peers' needs serverAuth and clientAuth.
tls:
  # For cert-manager, such as {name: my-ca, kind: ClusterIssuer}. The issuer must fill in ca.crt.
  issuerRef: {}
  client:
    enabled: false
    # Require mTLS: clients must present a certificate signed by the same CA.
    requireCertificate: false
    existingSecret: ""
    # The keys in the secret.
    keys: {cert: tls.crt, key: tls.key, ca: ca.crt}
  peer:
    # By default, a new release has peer TLS, and an existing one keeps what it has. The chart generates the certificate, unless
    # there is existingSecret, or this is true and there is issuerRef. A generated certificate has its own CA, lasts 100 years, and
    # survives upgrades. To replace it, delete the secret -peer-tls, and upgrade with this set to true.
    enabled:
    existingSecret: ""
    keys: {cert: tls.crt, key: tls.key, ca: ca.crt}
    # The common name in existingSecret. If it is set, peers are authenticated by CN instead of reverse DNS lookups of their addresses.
    # Without it, the peers need a separate CA.
    commonName: ""

auth:
  # The default is false.
  enabled:
  # The secret with root's password. Without one, the chart generates a secret, and keeps it when it is uninstalled.
  existingSecret: ""
  existingSecretKey: etcd-root-password
  # simple or jwt. For jwt, the chart generates a key unless jwtSecret names a secret with an RSA key in jwt-token.pem.
  token: simple
  jwtSecret: ""
  # RBAC users, such as {app: {passwordSecret: {name: app, key: password}, roles: [app]}}. A user without a password needs a certificate.
  # Without passwordSecret, an existing user keeps its password. Quote names such as 007 or no, or YAML changes them.
  users: {}
  # RBAC roles, such as {app: [{access: readwrite, prefix: /app/}, {access: read, key: version}]}.
  roles: {}

# Continuous backup for point-in-time recovery. Runs `etcdutl backup follow`, and `etcdutl backup verify` each day.
backup:
  enabled: false
  # With more than one, the others take over if the active process fails. That needs `store`.
  replicas: 1
  # s3://BUCKET/PREFIX. Without it, the store is on a volume, which is retained when the chart is uninstalled.
  store: ""
  size: 20Gi
  storageClass: ""
  # A secret with environment variables for S3, such as AWS_ACCESS_KEY_ID.
  envSecret: ""
  serviceAccountName: ""
  keep: 7d
  keepDaily: 30d
  # The age public keys to which the backup is encrypted.
  recipients: []
  # A secret with their private keys, under the name key.txt. Without it, the daily job does not try a restore of an encrypted backup.
  identitySecret: ""
  extraArgs: []
  resources: {}

# The job that restores pod 0. These are only for `helm template --is-upgrade`; see "Restore a Helm release" in docs/operate/helm.md.
# That command can also override the release's values, such as backup.envSecret.
restore:
  # Set one of these three: a recovery point (latest, a revision or a time), the path of a snapshot within `claim`, or
  # the name of a pod that still has its data. The job applies that pod's WAL, so its last writes before a crash are kept.
  # To undo a restore, set claim to pod 0's, snapshot to data/set-aside-N/member/snap/db, and extraArgs to [--skip-hash-check].
  at: ""
  snapshot: ""
  survivor: ""
  # The PersistentVolumeClaim with the snapshot, or with the backup of another release.
  claim: ""
  # The timeline of the backup; 0 for the newest.
  timeline: 0
  # For an encrypted backup: a secret with age private keys, from `kubectl create secret generic NAME --from-file=key.txt`.
  identitySecret: ""
  # The restore bumps the revision from the clock, and at least by this much, and marks it as compacted, so that clients
  # invalidate their caches. To keep the history instead, put --bump-revision=0 into extraArgs.
  bumpRevision: 0
  extraArgs: []

# The job that validates the image, the secrets and the settings of an upgrade before any member gets them, and the one with which
# an installation waits for the cluster. The check is skipped if it needs a certificate or JWT key that the same upgrade creates.
# Without the job, run `helm upgrade --reuse-values` once a new cluster runs, to record the bootstrap.
checkHook:
  enabled: true

# The job that removes members before a scale-down deletes their pods.
scaleHook:
  enabled: true
  # Timeout for the remaining members to become healthy.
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
  # The same for the metrics port.
  metrics: []
  # Egress rules for the members, as in a NetworkPolicy. They must allow DNS and the other members. Empty means all.
  egress: []

# Allows one eviction at a time.
podDisruptionBudget:
  enabled: true

resources:
  requests: {cpu: 100m, memory: 256Mi}
podLabels: {}
podAnnotations: {}
priorityClassName: ""
# The default is a soft anti-affinity that spreads members across nodes.
affinity: {}
topologySpreadConstraints: []

# These apply to the jobs and the backup, too.
nodeSelector: {}
tolerations: []
# Unless seLinuxOptions.level is set here, the pods that mount a backup's volume share a level that is derived from the namespace.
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
