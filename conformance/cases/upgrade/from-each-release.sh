#!/usr/bin/env bash
# Under writes, three members of an earlier release are replaced one at a time, and then put back, as docs/operate/upgrade.md says.
# Not with etcd: it is about quorate's own releases.
mapfile -t releases <"$(dirname "$0")/../../../.ci/releases.txt"
. "$(dirname "$0")/../lib.sh"
flags=(--self-heal --snapshot-count 20 --snapshot-catchup-entries 5)
cluster_of 1 2 3

write() {
    local number=0
    until [[ -e enough ]]; do
        number=$((number + 1))
        if ctl $((number % 3 + 1)) --command-timeout 1s --dial-timeout 1s put "k$number" v; then echo "k$number" >>acknowledged; fi
    done
}
has_written() { (($(wc -l <acknowledged) >= $1)); }
# Enough for the member that is away to need a snapshot.
wait_for_writes() { eventually has_written $(($(wc -l <acknowledged) + 25)); }
is_ready() { [[ $(status "$(client_url "$1")/readyz?include=redundancy") == 200 ]]; }

for commit in "${releases[@]}"; do
    released=$official/quorate/$commit/etcd
    "$released" --version
    for number in 1 2 3; do member "$number" "$released" "${flags[@]}"; done
    up 1 2 3
    members=$(ctl 1 member list)

    touch acknowledged
    launch 4 write
    for program in "$etcd" "$released"; do
        for number in 1 2 3; do
            stop "$number"
            wait_for_writes
            member "$number" "$program" "${flags[@]}"
            eventually is_ready "$number"
        done
        wait_for_writes
    done
    touch enough
    wait "${pids[4]}"

    eventually all_agree 1 2 3
    equal "$(ctl 1 get k --prefix --keys-only | sort | comm -13 - <(sort acknowledged))" ''
    equal "$(ctl 1 member list)" "$members"
    equal "$(ctl 1 alarm list)" ''
    crash 1 2 3
    rm -r data? log? acknowledged enough
done
