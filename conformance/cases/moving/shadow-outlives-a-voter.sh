#!/usr/bin/env bash
# A voter dies while a shadow runs. The shadow says so, goes on with the others, and notices its return.
# Not with etcd: it has no shadow.
. "$(dirname "$0")/../lib.sh"
cluster_of 1 2 3
for number in 1 2 3; do member "$number" "$official/etcd"; done
up 1 2 3
launch 4 "$(dirname "$etcd")/etcdctl" migrate shadow --peer-url "$(peer_url 4)" --duration 0 --interval 1s --command-timeout 3s
eventually grep -q 'the same hash as n1, n2, n3' log4
crash 3
eventually grep -q 'n3 does not answer: ' log4
eventually grep -qE 'the same hash as n1, n2($|[^,])' log4
member 3 "$official/etcd"
eventually grep -q 'n3 answers again' log4
