#!/usr/bin/env bash
# A learner has added itself with a wrong peer URL.
# Not with etcd: it prints no such advice.
. "$(dirname "$0")/../remedies.sh"
found 1 --self-heal
cluster=n1=$(peer_url 1),n2=$(peer_url 3)
run 2 --self-heal --join --initial-advertise-peer-urls "$(peer_url 3)"
eventually says 'never answered there' etcdctl endpoint self-heal
advice=$said
crash 2
eventually follow 'member remove'
eventually is_cured 'needs an operator'
expect_no "$(peer_url 3)" etcdctl member list
