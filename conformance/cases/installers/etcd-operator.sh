#!/usr/bin/env bash
# The operators of etcd-io and of Aenix promote a learner once its revision is near the leader's, turn authentication on in steps
# that they may repeat, and clear a NOSPACE alarm. They remove a member whose pod is gone.
. "$(dirname "$0")/../lib.sh"
peer_url() { echo "https://127.0.0.1:$(($1 + 1))380"; }

# pod N STATE
pod() {
    ETCD_INITIAL_CLUSTER_STATE=$2 member "$1" "$etcd" --peer-auto-tls --listen-metrics-urls="$(metrics_url "$1")" \
        --quota-backend-bytes=4000000
}

has_caught_up() { [[ $(field Revision our_ctl "$1" endpoint status) == "$(field Revision our_ctl 1 endpoint status)" ]]; }
is_full() { ! filler 500000 | ctl 1 put large; }
has_alarm() { says NOSPACE our_ctl 1 alarm list; }

cluster_of 1
pod 1 new
up 1
ctl 1 put a 1
for number in 2 3; do
    add_learner 1 "$number"
    cluster+=,n$number=$(peer_url "$number")
    pod "$number" existing
    eventually has_caught_up "$number"
    our_ctl "$number" get health --consistency s
    promote 1 "$number"
    eventually says 200 status "$(metrics_url "$number")/health"
done

# Under the alarm, the members must still pass the operator's check, or it does nothing.
eventually is_full
eventually has_alarm
our_ctl 2 get health --consistency s
eventually says NOSPACE our_ctl 1 endpoint status
our_ctl 1,2,3 compaction --physical "$(field Revision our_ctl 1 get health)"
for number in 3 2 1; do
    our_ctl "$number" defrag
    (($(field DBSize our_ctl "$number" endpoint status) < 3600000))
done
our_ctl 1,2,3 alarm disarm
ctl 1 put b 2

our_ctl 1 user add root:secret
rejects 'user name already exists' our_ctl 1 user add root:secret
our_ctl 1 user grant-role root root
our_ctl 1 user grant-role root root
our_ctl 1 auth enable
export ETCDCTL_USER=root:secret
expect 'Authentication Status: true' our_ctl 1 auth status
eventually says 200 status "$(metrics_url 2)/health"
our_ctl 2 snapshot save backup.db

id=$(member_id 1 3)
crash 3
up 1 2
remove_member 1,2 3 1
rejects 'member not found' our_ctl 1,2 member remove "$id"
equal "$(value 2 a)$(value 2 b)" 12
