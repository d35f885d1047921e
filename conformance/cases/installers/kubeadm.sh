#!/usr/bin/env bash
# kubeadm joins control plane nodes as learners, and a join can be run again. An upgrade restarts a member with itself as the
# initial cluster, and a reset removes the node's own member.
. "$(dirname "$0")/../lib.sh"
use_tls

pod() {
    member "$1" "$etcd" "${tls_flags[@]}" --listen-metrics-urls="$(metrics_url "$1")" --feature-gates=InitialCorruptCheck=true "${@:2}"
}

# join N: starts a learner that has been added, and waits for the kubelet's probes.
join() {
    pod "$1" --initial-cluster-state=existing
    promote 1 "$1"
    eventually says 200 status "$(metrics_url "$1")/readyz"
    expect 200 status "$(metrics_url "$1")/livez"
}

cluster_of 1
pod 1
up 1
ctl 1 put a 1

# The first join is interrupted after the addition. Another node must wait meanwhile.
add_learner 1 2
eventually says 'Peer URLs already exists' our_ctl 1 member add n2 --learner --peer-urls "$(peer_url 2)"
rejects 'too many learner members' our_ctl 1 member add n3 --learner --peer-urls "$(peer_url 3)"
rejects 'in sync with leader' our_ctl 1 member promote "$(member_id 1 2)"
our_ctl 1 endpoint status --cluster
cluster_of 1 2
join 2
add_learner 1,2 3
cluster_of 1 2 3
join 3

stop 3
cluster_of 3
pod 3
up 3
our_ctl 3 endpoint status --cluster

# The node is reset, and joins again with the same name and address.
remove_member 3 3 1
eventually has_ended 3
rm -r data3
add_learner 1 3
cluster_of 1 2 3
join 3
equal "$(value 3 a)" 1
