#!/usr/bin/env bash
# The leader's machine stalls for less than an election timeout. A metric shows that its heartbeats were late.
. "$(dirname "$0")/../lib.sh"
cluster_of 1 2 3
for number in 1 2 3; do member "$number" "$etcd"; done
up 1 2 3

a_pause_is_counted() {
    local number
    find_leader 1 2 3 || return
    kill -STOP "${pids[$leader]}"
    sleep 0.6
    kill -CONT "${pids[$leader]}"
    for number in 1 2 3; do
        if (($(metric "$number" etcd_server_heartbeat_send_failures_total) > 0)); then return; fi
    done
    return 1
}
eventually a_pause_is_counted
