#!/usr/bin/env bash
# Gardener's sidecar updates its member's peer URL at each start, and opens the database with bbolt before it lets the member start.
# It replaces a member whose data is bad. Its backups are a snapshot and a watch of all keys from the next revision.
. "$(dirname "$0")/../lib.sh"
use_tls

# pod N STATE
pod() {
    local files='cert-file: peer.crt, key-file: peer.key, trusted-ca-file: ca.crt, client-cert-auth: true, auto-tls: false'
    cat >"config$1" <<YAML
name: n$1
data-dir: data$1/new.etcd
listen-client-urls: $(client_url "$1")
advertise-client-urls: $(client_url "$1")
listen-peer-urls: $(peer_url "$1")
initial-advertise-peer-urls: $(peer_url "$1")
initial-cluster: $cluster
initial-cluster-state: $2
metrics: basic
enable-grpc-gateway: false
auto-compaction-mode: periodic
auto-compaction-retention: 15m
backend-bbolt-freelist-type: array
next-cluster-version-compatible: true
member-name-prefix: main
client-transport-security: {$files}
peer-transport-security: {$files, skip-client-san-verification: true}
YAML
    launch "$1" "$etcd" --config-file "config$1"
}

# join N: a new pod adds itself as a learner, and promotes itself.
join() {
    add_learner 1 "$1"
    pod "$1" existing
    eventually says '"IsLearner" : true' our_ctl "$1" endpoint status --write-out fields
    promote 1 "$1"
    serving "$1"
    our_ctl "$1" member update "$(member_id 1 "$1")" --peer-urls "$(peer_url "$1")"
}

cluster_of 1
pod 1 new
serving 1
our_ctl 1 member update "$(member_id 1 1)" --peer-urls "$(peer_url 1)"
ctl 1 put a 1
our_ctl 1 snapshot save full.db
saved=$(field Revision our_utl snapshot status full.db)
cluster_of 1 2
join 2
cluster_of 1 2 3
join 3

# A killed pod returns with the state `new`, after etcd's own code has read its database.
crash 2
"$official/etcdutl" snapshot status data2/new.etcd/member/snap/db
pod 2 new
serving 1 2 3

# The watch continues the snapshot without a gap.
ctl 2 put b 2
launch 4 "$official/etcdctl" --endpoints "$(client_url 3)" watch '' --prefix --rev "$((saved + 1))"
eventually says $'PUT\nb\n2' cat log4
crash 4

crash 3
rm -r data3/new.etcd
serving 1 2
remove_member 1,2 3 1
join 3
equal "$(value 3 a)$(value 3 b)" 12

our_ctl 1 compaction --physical "$((saved + 1))"
for number in 3 2 1; do our_ctl "$number" defrag; done
