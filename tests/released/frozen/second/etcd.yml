name: a
data-dir: released.etcd
listen-peer-urls: http://127.0.0.1:12380
initial-advertise-peer-urls: http://127.0.0.1:12380
listen-client-urls: ['http://127.0.0.1:12379', 'http://[::1]:12379']
advertise-client-urls: http://127.0.0.1:12379
initial-cluster: a=http://127.0.0.1:12380,b=http://127.0.0.2:12380
quota-backend-bytes: 8589934592
backend-batch-interval: 50000000
log-level: warn
auto-compaction-mode: periodic
auto-compaction-retention: 1h
self-heal: true
auto-defrag-ratio: 0.5
