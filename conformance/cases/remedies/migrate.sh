#!/usr/bin/env bash
# A plan for a move is held up.
# Not with etcd: it prints no such advice.
. "$(dirname "$0")/../remedies.sh"
server=$official/etcd
found 1

kill_a_shadow() {
    launch 2 etcdctl migrate shadow --peer-url "$(peer_url 2)" --duration 0 --interval 1s
    eventually grep -q 'the same hash' log2
    crash 2
    rm log2
}

etcdctl member add n3 --learner --peer-urls "$(peer_url 3)"
fails etcdctl migrate shadow --peer-url "$(peer_url 2)" --max-learners 2 --allow-unsafe-release
expect "$(peer_url 3)" follow 'member list'
etcdctl member remove "$(member_id 1 3)"

for advised in --clean-up 'member remove'; do
    kill_a_shadow
    fails etcdctl migrate plan
    eventually follow "$advised"
    eventually etcdctl migrate plan
done

fails etcdctl endpoint self-heal
follow 'endpoint status'

stop 1
ETCDCTL_COMMAND_TIMEOUT=2s fails etcdctl migrate plan
server=$etcd
run 1
serves 1
follow 'endpoint status'

fails etcdctl migrate plan --back-to 3.6.18
eventually follow 'downgrade enable'
eventually etcdctl migrate plan --back-to 3.6.18

stop 1
run 1 --max-cluster-version 3.6
serves 1
eventually says 'Done: ' etcdctl migrate plan
advice=$said
expect 'without --max-cluster-version' follow --close
