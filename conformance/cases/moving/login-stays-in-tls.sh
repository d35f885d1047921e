#!/usr/bin/env bash
# Members advertise a URL without TLS beside the one that the operator names. No command of ours goes there.
# Not with etcd: it lacks these commands.
. "$(dirname "$0")/../lib.sh"
make_certificates
# This member of another cluster stands at the plain URL, and counts the calls.
cluster_of 3
member 3 "$etcd"
up 3
cluster=m-1=$(peer_url 1),m-2=$(peer_url 2)
for number in 1 2; do
    secure=https://127.0.0.1:$((number + 1))443
    member "$number" "$etcd" --name "m-$number" --cert-file peer.crt --key-file peer.key \
        --listen-client-urls "$(client_url "$number"),$secure" --advertise-client-urls "$(client_url 3),$secure"
done
up 1 2
secure=("$(dirname "$etcd")/etcdctl" --endpoints https://127.0.0.1:2443 --cacert ca.crt --command-timeout 60s)
expect 'ok      all members answer' "${secure[@]}" migrate plan
expect 'Removed the learner' "${secure[@]}" migrate shadow --peer-url "$(peer_url 4)" --duration 1s
expect 'Passed: reachability' "${secure[@]}" doctor --observe=1s
"${secure[@]}" settings list --cluster
expect 'Waiting: ' "${secure[@]}" member scale 1 --wait 1s
equal "$(metric 3 grpc_server_started_total)" 0
