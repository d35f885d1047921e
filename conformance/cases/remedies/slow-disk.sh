#!/usr/bin/env bash
# The leader's disk is slow.
# Not with etcd: it prints no such advice.
. "$(dirname "$0")/../remedies.sh"
found 3 --election-timeout 3000

with_slow_disk() {
    exec strace --daemonize --follow-forks --output /dev/null --trace fdatasync --inject fdatasync:delay_enter=200ms "$etcd" "$@"
}
stop 3
server=with_slow_disk run 3 --election-timeout 3000
serves 3
eventually etcdctl move-leader "$(member_id 1 3)"

is_told_to_hand_over() {
    for _ in {1..5}; do ctl 3 put b v; done
    finds 'the disk of n3 is slow' && [[ $advice == *move-leader* ]]
}
eventually is_told_to_hand_over
in_shell "$advice"
equal "$(metric 3 etcd_server_is_leader)" 0
