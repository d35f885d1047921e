#!/usr/bin/env bash
# A standby has missed a takeover.
# Not with etcd: it prints no such advice.
. "$(dirname "$0")/../remedies.sh"
found 1 --max-learners 2
add_standby 2 --max-learners 2
add_standby 3 --max-learners 2
serves 2 3
eventually says n3 ctl 2 member list --consistency s
stop 3 1
eventually ctl 2 standby takeover --yes --without n3
run 3 --standby --max-learners 2

ETCDCTL_ENDPOINTS=$(client_url 3)
eventually says 'has taken over' etcdctl endpoint status
advice=$said
expect takeover follow 'standby status'

ETCDCTL_ENDPOINTS+=,$(client_url 2)
fails etcdctl standby move --yes --wait 1s
expect 'has old data' follow 'standby status'
