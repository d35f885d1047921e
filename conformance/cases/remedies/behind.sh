#!/usr/bin/env bash
# One voter is cut off, while the others go on.
# Not with etcd: it prints no such advice.
. "$(dirname "$0")/../remedies.sh"
found 3
ids=()
for number in 1 2 3; do ids[number]=$(member_id 1 "$number"); done
give_new_url() { eventually ctl 1 member update "${ids[$1]}" --peer-urls "$(peer_url $(($1 + 3)))"; }

# The third member misses that all peer URLs change. The first restart ends its connections.
eventually etcdctl move-leader "${ids[1]}"
kill -STOP "${pids[3]}"
give_new_url 3
crash 1 2
for number in 1 2; do run "$number" --listen-peer-urls "$(peer_url "$number"),$(peer_url $((number + 3)))"; done
for number in 1 2; do give_new_url "$number"; done
serves 1 2
crash 1 2
for number in 1 2; do run "$number" --listen-peer-urls "$(peer_url $((number + 3)))"; done
serves 1 2
for _ in {1..100}; do eventually ctl 1 put b v; done >/dev/null
kill -CONT "${pids[3]}"
eventually says 'no leader' ctl 3 endpoint status

findings=('n3 is cut off' 'entries behind' 'list different members')
for finding in "${findings[@]}"; do
    ETCDCTL_COMMAND_TIMEOUT=5s eventually finds "$finding"
    if [[ $finding == list* ]]; then
        equal "$(in_shell "$advice" | awk -F', ' '$3 == "n1" { print $4 }' | paste -sd,)" "$(peer_url 1),$(peer_url 4)"
    else
        expect 'no leader' in_shell "$advice"
        status_command=$advice
    fi
done

crash 1 2 3
for number in 1 2 3; do run "$number" --listen-peer-urls "$(peer_url "$number"),$(peer_url $((number + 3)))"; done
serves 1 2 3
expect_no 'no leader' in_shell "$status_command"
for finding in "${findings[@]}"; do eventually is_cured "$finding"; done
