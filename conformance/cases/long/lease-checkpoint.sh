#!/usr/bin/env bash
# With the feature gate LeaseCheckpoint, the remaining time of a lease is recorded after five minutes, and a restart does not reset it.
# Not with etcd: that would take five more minutes.
. "$(dirname "$0")/../lib.sh"
remaining() { field TTL ctl 1 lease timetolive "$lease"; }

start "$etcd" --feature-gates=LeaseCheckpoint=true
lease=$(grant 1 3600)
ctl 1 put k v --lease "$lease"
index=$(field RaftAppliedIndex ctl 1 endpoint status)
# The checkpoint is the only entry that an idle member writes.
has_checkpoint() {
    sleep 1
    (($(remaining) <= 3300 && $(field RaftAppliedIndex ctl 1 endpoint status) > index))
}
patience=450 eventually has_checkpoint
stop 1

start "$etcd" --feature-gates=LeaseCheckpoint=true
expect 'granted with TTL(3600s)' ctl 1 lease timetolive "$lease"
left=$(remaining)
((0 < left && left <= 3300)) || fail "the lease has $left s again"
