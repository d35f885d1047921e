#!/usr/bin/env bash
# A member that a restore has missed neither undoes the restore nor serves, even if it has the same cluster ID.
# Not with etcd: its members would elect the missed one.
. "$(dirname "$0")/../lib.sh"
cluster_of 1 2 3

# restore_with ETCDUTL N...
restore_with() {
    local number
    for number in "${@:2}"; do
        rm -rf "data$number" "log$number"
        "$1" snapshot restore backup.db --name "n$number" --data-dir "data$number" --initial-cluster "$cluster" \
            --initial-advertise-peer-urls "$(peer_url "$number")"
    done
}

is_named() { grep -qF "$complaint" "$@"; }

# misses ETCDUTL SERVER: restores the running cluster except for member 3, which runs SERVER.
misses() {
    local number
    for number in {1..20}; do ctl 3 put a "lost $number"; done
    stop 1 2 3
    restore_with "$1" 1 2
    for number in 1 2; do member "$number" "$etcd"; done
    up 1 2
    ctl 1 put b acknowledged
    member 3 "$2"
    eventually is_named log1 log2

    # Without a leader, its longer log would win the election.
    stop 1 2
    rm log1
    member 1 "$etcd"
    eventually is_named log1
    expect_no '"health":"true"' page 3 /health --max-time 1
    member 2 "$etcd"
    up 1 2
    equal "$(value 1 a) $(value 2 b)" 'saved acknowledged'

    stop 3
    restore_with "$1" 3
    member 3 "$2"
    up 3
    equal "$(value 3 a) $(value 3 b)" 'saved acknowledged'
}

for number in 1 2 3; do member "$number" "$official/etcd"; done
up 1 2 3
ctl 1 put a saved
ctl 1 snapshot save backup.db
complaint='the restore has missed'
misses "$official/etcdutl" "$official/etcd"

# With our tool, two restores of one snapshot give different IDs.
complaint='cluster ID mismatch'
ours=$(dirname "$etcd")/etcdutl
stop 1 2 3
restore_with "$ours" 1 2 3
for number in 1 2 3; do member "$number" "$etcd"; done
up 1 2 3
misses "$ours" "$etcd"
