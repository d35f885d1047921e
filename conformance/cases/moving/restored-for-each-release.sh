#!/usr/bin/env bash
# A cluster of etcd is restored from its snapshot with our plain command, and the same release of etcd runs it again.
# Not with etcd: its plain restore keeps the history.
. "$(dirname "$0")/../lib.sh"
for server in "$official"/etcd{-3.5.37,-3.6.18,}; do
    rm -rf data?
    back_up "$server"
    cluster_of 1 2 3
    rm -rf data1
    for number in 1 2 3; do
        "$(dirname "$etcd")/etcdutl" snapshot restore backup.db --name "n$number" --data-dir "data$number" \
            --initial-cluster "$cluster" --initial-advertise-peer-urls "$(peer_url "$number")"
    done
    for round in first second; do
        for number in 1 2 3; do member "$number" "$server"; done
        up 1 2 3
        equal "$(value 2 a)" saved
        expect 'has been compacted' ctl 3 get a --rev 2
        ctl 1 put b "$round"
        equal "$(value 3 b)" "$round"
        eventually all_agree 1 2 3
        stop 1 2 3
    done
done
