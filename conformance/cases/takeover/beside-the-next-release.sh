#!/usr/bin/env bash
# Two of three members are upgraded to etcd 3.8. The cluster handles auth queries; the third member then falls behind,
# catches up by a snapshot and becomes leader.
. "$(dirname "$0")/../lib.sh"
flags=(--snapshot-count 20 --snapshot-catchup-entries 5)
cluster_of 1 2 3
for number in 1 2; do member "$number" "$official/etcd38" "${flags[@]}"; done
member 3 "$etcd" "${flags[@]}"
up 1 2 3
expect false ctl 1 auth status
ctl 1 user list
stop 3
up 1 2
for number in {1..50}; do ctl 1 put "k$((number % 5))" "$number"; done
member 3 "$etcd" "${flags[@]}"
up 3
equal "$(value 3 k0)" 50

hands_over() { find_leader 1 2 3 && ctl "$leader" move-leader "$(member_id 1 3)"; }
eventually hands_over
eventually ctl 1 put a b
eventually all_agree 1 2 3
