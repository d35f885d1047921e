#!/usr/bin/env bash
# Restored members that run etcd and our server have one revision, or are not one cluster.
# Not with etcd: its plain restore keeps the revision.
. "$(dirname "$0")/../lib.sh"
back_up "$etcd"
cluster_of 1 2 3

restore_all() {
    local number
    for number in 1 2 3; do
        rm -rf "data$number" "log$number"
        "$(dirname "$etcd")/etcdutl" snapshot restore backup.db --name "n$number" --data-dir "data$number" \
            --initial-cluster "$cluster" --initial-advertise-peer-urls "$(peer_url "$number")"
    done
}

# Beside etcd, the revision of the tool stands.
restore_all
member 3 "$official/etcd"
member 1 "$etcd"
up 1 3
member 2 "$etcd"
up 2
ctl 2 put b mixed
eventually all_agree 1 2 3
stop 1 2 3

# etcd stays out if it starts after the agreement. Our server then joins on its files, and can be rolled back.
restore_all
for number in 1 2; do member "$number" "$etcd"; done
up 1 2
ctl 1 put b agreed
member 3 "$official/etcd"
eventually grep -qF 'cluster ID mismatch' log3
expect_no '"health":"true"' page 3 /health --max-time 1
crash 3
for server in "$etcd" "$official/etcd"; do
    member 3 "$server"
    up 3
    equal "$(value 3 a) $(value 3 b)" 'saved agreed'
    eventually all_agree 1 2 3
    stop 3
done
