#!/usr/bin/env bash
# A member has the variables and flags of OpenShift's pod, without TLS. It restarts while the connections that it has closed are
# in TIME_WAIT.
. "$(dirname "$0")/../lib.sh"
export ETCD_NAME=master-0 ETCD_DATA_DIR=data ETCD_INITIAL_CLUSTER=master-0=http://127.0.0.1:2380 ETCD_MAX_LEARNERS=3
export ETCD_HEARTBEAT_INTERVAL=100 ETCD_ELECTION_TIMEOUT=1000 ETCD_QUOTA_BACKEND_BYTES=8589934592 ETCD_ENABLE_PPROF=true
export ETCD_SOCKET_REUSE_ADDRESS=true ETCD_WARNING_APPLY_DURATION=200ms ETCD_WATCH_PROGRESS_NOTIFY_INTERVAL=5s
export ETCD_IMAGE=registry.example/etcd@sha256:0 ETCD_STATIC_POD_VERSION=7
probes=http://127.0.0.1:2381

start_pod() {
    ETCD_INITIAL_CLUSTER_STATE=$1 start nice -n 5 "$etcd" --logger=zap --log-level=info --feature-gates=InitialCorruptCheck=true \
        --snapshot-count=10000 --metrics=extensive --listen-metrics-urls="$probes" \
        --listen-client-urls="$(client_url 1)" --advertise-client-urls="$(client_url 1)" \
        --listen-peer-urls="$(peer_url 1)" --initial-advertise-peer-urls="$(peer_url 1)"
    ctl 1 put a 1
}

start_pod new
eventually says 200 status "$probes/readyz"
expect grpc_server_handling_seconds_bucket curl --silent "$probes/metrics"
for _ in 1 2 3; do
    launch 2 "$official/etcdctl" watch a
    eventually says 'etcd_debugging_mvcc_watcher_total 1' page 1 /metrics
    stop 1
    if is_running 2; then crash 2; fi
    start_pod existing
done
