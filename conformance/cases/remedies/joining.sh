#!/usr/bin/env bash
# A member cannot join.
# Not with etcd: it prints no such advice.
. "$(dirname "$0")/../remedies.sh"
found 1 --max-learners 2
add_standby 2 --max-learners 2

# The standby is away while another learner is added, and returns with a lower limit. The first addition shows that the voter knows
# the higher one.
eventually etcdctl member add n4 --learner --peer-urls "$(peer_url 4)"
etcdctl member remove "$(member_id 1 4)"
serves 2
stop 2
eventually etcdctl member add n3 --learner --peer-urls "$(peer_url 3)"
cluster_of 1 2 3
is_refused 3 --initial-cluster-state existing
expect n2 follow 'member list'
run 2 --standby
serves 2
fails ctl 2 standby move --yes
expect "$(peer_url 3)" follow 'member list'
logs 2 'allows no further learner'
follow 'member remove'
expect_no n2 etcdctl member list
eventually has_ended 2
export ETCD_MAX_LEARNERS=2

# A member has moved to another peer URL.
cluster_of 1 3
run_empty 3
stop 3
cluster=n1=$(peer_url 1),n3=$(peer_url 4)
is_refused 4 --name n3 --self-heal --join
follow 'member update' ITS-ID="$(member_id 1 3)"
run 4 --name n3 --self-heal --join
eventually says saved ctl 4 get a --consistency s
eventually etcdctl member remove "$(member_id 1 4)"

# A member that was never added founds a cluster of its own.
cluster_of 1 5
run 5
logs 5 'has no member with this member'
crash 5
eventually follow 'member add' NAME=n5
run_empty 5
serves 5

# The cluster serves as a discovery service, and has a wrong registration.
etcdctl put '/_etcd/registry/a token/_config/size' 2
etcdctl put '/_etcd/registry/a token/members/1' n1=nonsense
cluster=
is_refused 6 --discovery-token 'a token' --discovery-endpoints "$ETCDCTL_ENDPOINTS" \
    --discovery-cacert ca.crt --discovery-cert peer.crt --discovery-key peer.key
expect nonsense follow 'get --prefix'
