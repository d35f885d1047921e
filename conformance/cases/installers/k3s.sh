#!/usr/bin/env bash
# k3s and RKE2 keep their own files in the data directory, beside the configuration that they write at each start. The leader's
# node promotes learners, and removes one that makes no progress. Each start defragments the member, and clears its alarm.
. "$(dirname "$0")/../lib.sh"
use_tls
# RKE2 names an output that only its own build of etcd knows.
if is_ours; then output=nonblock:stderr; else output=stderr; fi

# server N [STATE]: starts a member. A restart has no state, and its file names neither the cluster nor the advertised peer URL.
server() {
    local side
    mkdir -p "data$1"
    chmod 700 "data$1"
    echo "n$1" >"data$1/name"
    cat >"data$1/config" <<YAML
name: n$1
data-dir: data$1
listen-client-urls: $(client_url "$1")
listen-client-http-urls: https://127.0.0.1:$(($1 + 1))382
listen-metrics-urls: $(metrics_url "$1")
listen-peer-urls: $(peer_url "$1")
advertise-client-urls: $(client_url "$1")
${2:+initial-advertise-peer-urls: $(peer_url "$1")}
${2:+initial-cluster: $cluster}
${2:+initial-cluster-state: $2}
snapshot-count: 10000
logger: zap
log-outputs: ['$output']
socket-options: {reuse-address: true, reuse-port: true}
bootstrap-defrag-threshold-megabytes: 100
experimental-initial-corrupt-check: true
experimental-watch-progress-notify-interval: 5000000000
YAML
    for side in client peer; do
        echo "$side-transport-security: {cert-file: peer.crt, key-file: peer.key, trusted-ca-file: ca.crt, client-cert-auth: true}"
    done >>"data$1/config"
    launch "$1" "$etcd" --config-file="data$1/config"
}

# check N: what a node does before it calls its member ready.
check() {
    serving "$1"
    equal "$(field IsLearner our_ctl "$1" endpoint status)" false
    equal "$(field Errors our_ctl "$1" endpoint status)" '[]'
    our_ctl "$1" defrag
    equal "$(our_ctl "$1" alarm list)" ''
    expect "n$1, $(peer_url "$1")" our_ctl "$1" member list
    eventually says 200 status "$(metrics_url "$1")/readyz"
    expect 200 status "$(metrics_url "$1")/livez"
}

cluster_of 1
server 1 new
check 1
eventually grep -q 'ready to serve client requests' log1
ctl 1 put a 1

# A learner that never starts keeps the next node waiting, until it is removed.
add_learner 1 3
rejects 'too many learner members' our_ctl 1 member add n2 --learner --peer-urls "$(peer_url 2)"
rejects 'in sync with leader' our_ctl 1 member promote "$(member_id 1 3)"
our_ctl 1 member remove "$(member_id 1 3)"

# The progress of a learner is its applied index.
add_learner 1 2
cluster_of 1 2
server 2 existing
eventually says '"IsLearner" : true' our_ctl 2 endpoint status --write-out fields
(($(field RaftAppliedIndex our_ctl 2 endpoint status) > 0))
promote 1 2
check 2

stop 1
server 1
check 1
our_ctl 1 snapshot save backup.db

# The first node is deleted while its member runs.
remove_member 2 1 2
eventually has_ended 1
check 2
equal "$(value 2 a)" 1
