#!/usr/bin/env bash
# OpenShift's operator grows the cluster from a bootstrap member, with several learners at once, and then removes that member. It
# defragments the members while they serve, and a gRPC proxy passes their metrics on.
. "$(dirname "$0")/../lib.sh"
use_tls
suites=TLS_AES_128_GCM_SHA256,TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256
gates=InitialCorruptCheck=true,StopGRPCServiceOnDefrag=true,LeaseCheckpoint=true,LeaseCheckpointPersist=true
# Of etcd's builds, only OpenShift's knows this gate.
if is_ours; then gates+=,NonBlockingDefrag=true; fi

secure_metrics_url() { echo "https://127.0.0.1:$(($1 + 1))978"; }

# pod N STATE
pod() {
    ETCD_INITIAL_CLUSTER_STATE=$2 ETCD_INITIAL_CLUSTER=$cluster ETCD_NAME=n$1 ETCD_DATA_DIR=data$1 ETCD_MAX_LEARNERS=3 \
        ETCD_CIPHER_SUITES=$suites ETCD_TLS_MIN_VERSION=TLS1.2 launch "$1" "$etcd" "${tls_flags[@]}" --metrics=extensive \
        --{listen,advertise}-client-urls="$(client_url "$1")" --{listen,initial-advertise}-peer-urls="$(peer_url "$1")" \
        --listen-client-http-urls="https://127.0.0.1:$(($1 + 1))381" --listen-metrics-urls="$(secure_metrics_url "$1")" \
        --feature-gates="$gates"
}

cluster_of 1
pod 1 new
serving 1
ctl 1 put a 1

# The next learner is added once the last has started, and before it is promoted. A learner's probe is a serializable read.
for number in 2 3; do
    add_learner 1 "$number"
    cluster+=,n$number=$(peer_url "$number")
    pod "$number" existing
    eventually says 1 our_ctl "$number" get a --consistency s --print-value-only
    eventually says "started, n$number," ctl 1 member list
done
promote 1 2
promote 1 3
serving 2 3
remove_member 2 1 3

# A pod that has data starts with an empty initial cluster.
stop 3
cluster='' pod 3 existing
serving 2 3
our_ctl 2 defrag
our_ctl 3 defrag
equal "$(value 3 a)" 1

ETCDCTL_API=3 our_ctl 3 snapshot save backup.db
expect '"revision":2' our_utl snapshot status backup.db -w json

# The proxy's only endpoint is the member's port for metrics. etcd takes no certificate with a common name there.
issue_certificate proxy /O=metrics
launch 4 "$etcd" grpc-proxy start --endpoints "$(secure_metrics_url 3)" --metrics-addr https://127.0.0.1:9979 \
    --listen-addr 127.0.0.1:9977 --advertise-client-url '' --cert proxy.crt --key proxy.key --cacert ca.crt \
    --cert-file peer.crt --key-file peer.key --trusted-ca-file ca.crt --listen-cipher-suites "$suites" --tls-min-version TLS1.2
eventually says 'etcd_server_has_leader 1' curl --silent --max-time 60 "${curl_options[@]}" https://127.0.0.1:9979/metrics
