#!/usr/bin/env bash
# A member cannot start or was removed, and the others have a quorum.
# Not with etcd: it prints no such advice.
. "$(dirname "$0")/../remedies.sh"
found 3

lose_directory() { rm -r "$(data 3)"; }
lose_wal() { rm -r "$(data 3)/member/wal"; }
for fault in lose_directory lose_wal; do
    stop 3
    "$fault"
    is_refused 3
    eventually follow 'member remove'
    follow_addition 3
done

# Its settings have a stale peer URL, which is now another member's or unused. The advised command must remove no member.
members=$(ctl 1 member list)
ctl 3 put b logged
ctl 3 put b later
stop 3
overwrite "$(data 3)"/member/wal/*.wal logged broken
for stale in 2 4; do
    is_refused 3 --initial-advertise-peer-urls "$(peer_url "$stale")"
    expect 'member ID is not provided' follow 'member remove'
    equal "$(ctl 1 member list)" "$members"
done
is_refused 3
eventually follow 'member remove'
follow_addition 3

remove() {
    eventually ctl 1 member remove "$(member_id 1 3)"
    eventually has_ended 3
}
remove
logs 3 'bring this member back'
follow_addition 3

# It was never added.
remove
lose_directory
is_refused 3 --initial-cluster-state existing
expect n2 follow 'member list`'
follow_addition 3

remove
lose_directory
is_refused 3 --initial-cluster-state existing --self-heal
expect n2 follow 'member list -w table'
eventually follow 'member add'
run_empty 3 --self-heal
serves 3

# It has founded another cluster.
stop 3
lose_directory
run 3 --initial-cluster-token other
logs 3 'has served in the other cluster'
eventually follow 'member remove'
eventually follow 'member add'
crash 3
run_empty 3
serves 3
