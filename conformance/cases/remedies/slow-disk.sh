#!/usr/bin/env bash
# The leader's disk is slow.
# Not with etcd: it prints no such advice.
. "$(dirname "$0")/../remedies.sh"
found 3 --election-timeout 3000
eventually find_leader 1 2 3
slow=$leader
launch 4 strace --follow-forks --output /dev/null --trace fdatasync --inject fdatasync:delay_enter=200ms --attach "${pids[$slow]}"

is_told_to_hand_over() {
    for _ in {1..5}; do ctl "$slow" put b v; done
    finds "the disk of n$slow is slow" && [[ $advice == *move-leader* ]]
}
eventually is_told_to_hand_over
in_shell "$advice"
equal "$(metric "$slow" etcd_server_is_leader)" 0
