# A sample configuration file. As it is, it starts one member on localhost:
#
#   etcd --config-file etcd.conf.yml
#
# With the Debian package, set DAEMON_ARGS="--config-file /etc/etcd/etcd.conf.yml" in /etc/default/etcd, and set data-dir below.
#
# The file replaces ALL flags and ETCD_* variables. An unknown key only causes a warning, so read the log after a change.
# docs/reference/configuration.md lists every key. With the "#" before each key removed, this is the member m1 of docs/getting-started/cluster.md.
#
# [live]  `etcdctl settings reload` applies a change without a restart.
# [ours]  etcd does not have this setting.

# --- The member

# Unique in the cluster.
name: m1
# The default is NAME.etcd in the working directory.
#data-dir: /var/lib/etcd/cluster

# Where the member listens, and what it tells others to connect to. The defaults are on localhost, without TLS.
#listen-client-urls: https://10.0.0.1:2379,https://127.0.0.1:2379
#advertise-client-urls: https://10.0.0.1:2379
#listen-peer-urls: https://10.0.0.1:2380
#initial-advertise-peer-urls: https://10.0.0.1:2380

# --- The first start. These count only while the data directory is empty.

#initial-cluster: m1=https://10.0.0.1:2380,m2=https://10.0.0.2:2380,m3=https://10.0.0.3:2380
# "new" founds a cluster; "existing" joins one after `etcdctl member add`.
#initial-cluster-state: new
# The same on all founders, and different for each cluster.
#initial-cluster-token: etcd-cluster

# --- TLS. New contents of these files take effect by themselves.

#client-transport-security:
#  cert-file: /etc/etcd/member.crt
#  key-file: /etc/etcd/member.key
#  trusted-ca-file: /etc/etcd/ca.crt
#  client-cert-auth: true

#peer-transport-security:
#  cert-file: /etc/etcd/member.crt
#  key-file: /etc/etcd/member.key
#  trusted-ca-file: /etc/etcd/ca.crt
#  client-cert-auth: true
#  # Keeps clients' certificates of the same authority out of the peer port.
#  allowed-cn: [member]

# --- Space

# Beyond this size, the cluster refuses writes. etcd takes only a number of bytes here. [live]
quota-backend-bytes: 2GiB
# How much history stays. The default keeps all of it, until the quota is reached. [live]
auto-compaction-mode: periodic
auto-compaction-retention: 1h
# Defragment when this share of the database is free. The default, 0, never does. [live] [ours]
auto-defrag-ratio: 0.5

# --- Failures

# In milliseconds, and the same on all members. Keep the timeout above ten round trips between them.
heartbeat-interval: 100
election-timeout: 1000
# The healthy member with the highest number leads. The default is 0. [ours]
#leader-priority: 1
# Repair damaged or lost data with that of the other members. Read docs/tasks/self-healing.md first. [ours]
#self-heal: true

# --- Monitoring

# /metrics, /livez, /readyz and /health, without a client certificate.
#listen-metrics-urls: http://10.0.0.1:2381
# One of debug, info, warn and error. [live]
log-level: info
# A line for each write, with its client and key. The member's user must be able to write in the folder. [ours]
#access-log: /var/log/etcd/access.log
