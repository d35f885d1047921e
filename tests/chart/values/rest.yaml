# The values that no story runs.
replicas: 7
image: {tag: v3.7.5, pullPolicy: Always}
imagePullSecrets: [{name: registry}]
fullnameOverride: a-name-of-the-greatest-length-that-the-chart-permits
clusterDomain: example.org
extraEnv: [{name: TZ, value: UTC}]
settings: {auto-compaction-retention: 1h, enable-pprof: true}
persistence: {size: 1Gi, storageClass: fast, labels: {a: b}, annotations: {a: b}}
tls:
  client: {enabled: true, existingSecret: client, keys: {cert: a, key: b, ca: c}}
  peer: {enabled: true, existingSecret: peer, commonName: peer}
auth: {enabled: true, existingSecret: root, existingSecretKey: password, token: jwt, jwtSecret: jwt}
backup:
  enabled: true
  store: s3://bucket/prefix
  envSecret: s3
  serviceAccountName: default
  extraArgs: [--s3-endpoint, "https://s3.example.com", --flush-interval, 1s]
  recipients: [age1example]
  resources: {limits: {memory: 1Gi}}
service: {type: LoadBalancer, loadBalancerSourceRanges: [10.0.0.0/8], annotations: {a: b}}
networkPolicy:
  clients: [{namespaceSelector: {matchLabels: {a: b}}}]
  metrics: [{namespaceSelector: {matchLabels: {a: b}}}]
  egress: [{ports: [{port: 2380}]}]
podLabels: {a: b}
podAnnotations: {a: b}
priorityClassName: system-cluster-critical
affinity:
  podAntiAffinity:
    requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: zone, labelSelector: {matchLabels: {a: b}}}]
topologySpreadConstraints: [{maxSkew: 1, topologyKey: zone, whenUnsatisfiable: DoNotSchedule, labelSelector: {matchLabels: {a: b}}}]
nodeSelector: {a: b}
tolerations: [{key: a, operator: Exists}]
