#!/usr/bin/env bash
# A script writes through the JSON gateway of a member that has lost its quorum. It gets a timeout, and does not hang.
. "$(dirname "$0")/../lib.sh"
cluster_of 1 2 3
for number in 1 2 3; do member "$number" "$etcd"; done
up 1 2 3
crash 2 3
eventually says 'etcd_server_has_leader 0' page 1 /metrics
expect 'context deadline exceeded"}HTTP 504' post 1 kv/put '{"key":"YQ=="}' --write-out 'HTTP %{http_code}'
