#!/usr/bin/env bash
# A backup tool freezes the leader's machine for longer than the TTL of the leases, which their holders renew through the other members.
# When the old leader wakes, all leases have expired by its clock. It must not revoke them, nor answer with old values.
# Not with etcd: it does not always pass.
. "$(dirname "$0")/../lib.sh"
readonly TTL=10 FROZEN_SECONDS=14 LEASES=20

count_keys() { field Count ctl "$1" get /service/ --prefix --count-only; }
are_gone() { [[ $(count_keys 1) == 0 ]]; }

# renew ID: renews a lease each second, through the first member that answers and is not named in the file `frozen`.
renew() {
    local number
    while sleep 1 && [[ -e frozen ]]; do
        for number in 1 2 3; do
            if grep -qs "$number" frozen; then continue; fi
            if says '"TTL"' post "$number" lease/keepalive "{\"ID\":\"$((16#$1))\"}" --max-time 1; then break; fi
        done
    done
}

cluster_of 1 2 3
for number in 1 2 3; do member "$number" "$etcd"; done
up 1 2 3
touch frozen
for ((number = 0; number < LEASES; number++)); do
    lease=$(grant 1 "$TTL")
    renew "$lease" &
    ctl 1 put "/service/$number" primary --lease "$lease"
done

for round in 1 2 3; do
    eventually find_leader 1 2 3
    awake=$((leader % 3 + 1))
    echo "$leader" >frozen
    kill -STOP "${pids[$leader]}"
    sleep "$FROZEN_SECONDS"
    kill -CONT "${pids[$leader]}"
    eventually ctl "$awake" put round "$round"
    if read_there=$(value "$leader" round); then equal "$read_there" "$round"; fi
    # A leader looks for expired leases twice a second.
    sleep 3
    equal "$(count_keys "$awake")" "$LEASES"
done

rm frozen
eventually are_gone
