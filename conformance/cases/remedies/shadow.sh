#!/usr/bin/env bash
# A shadow cannot be cleaned up, or finds other data.
# Not with etcd: it prints no such advice.
. "$(dirname "$0")/../remedies.sh"
found 1
record=quorate-shadow/learner.json

# Each round changes the record that a killed shadow has left.
for change in 's/"member_id": *[0-9]*/"member_id":null/' s/:3380/:1/; do
    launch 2 etcdctl migrate shadow --peer-url "$(peer_url 2)" --duration 0 --interval 1s
    eventually grep -q 'the same hash' log2
    crash 2
    rm log2
    mv "$record" original
    echo nonsense >"$record"
    fails etcdctl migrate shadow --clean-up
    expect quorate-shadow follow 'member list'

    if [[ $change == *null* ]]; then
        # A learner that is not recorded has not started either.
        etcdctl member remove "$(member_id 1 2)"
        eventually etcdctl member add n2 --learner --peer-urls "$(peer_url 2)"
    fi
    sed "$change" original >"$record"
    fails etcdctl migrate shadow --clean-up
    follow 'member remove'
    etcdctl migrate shadow --clean-up
done

# The voter's data changes while the shadow runs.
launch 2 etcdctl migrate shadow --peer-url "$(peer_url 2)" --duration 0 --interval 1s
eventually grep -q 'the same hash' log2
alter 1
run 1
up 1
etcdctl put b v
eventually has_ended 2
advice=$(<log2)
expect 'Cluster ' follow 'migrate plan'
