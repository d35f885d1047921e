#!/usr/bin/env bash
# A long election timeout raises the shortest TTL. Both members must store the same TTL for a lease that asks for less.
. "$(dirname "$0")/../lib.sh"
hash_of() { post "$1" maintenance/hash '{}' | grep -oE '"hash": ?[0-9]+' | tr -d ' '; }
have_one_hash() { [[ -n $(hash_of 1) && $(hash_of 1) == "$(hash_of 2)" ]]; }

flags=(--heartbeat-interval 1000 --election-timeout 5000)
cluster_of 1 2
member 1 "$official/etcd" "${flags[@]}"
member 2 "$etcd" "${flags[@]}"
up 1 2
eventually have_one_hash
lease=$(grant 1 1)
# Without renewals the lease would expire, and the databases would be equal in any case.
launch 3 "$official/etcdctl" lease keep-alive "$lease"
eventually have_one_hash
expect 'granted with TTL(7s)' ctl 2 lease timetolive "$lease"
