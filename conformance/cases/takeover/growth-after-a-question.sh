#!/usr/bin/env bash
# The log of a lone etcd has a question about users. Another server takes it over, and a second voter must replay that log to join.
. "$(dirname "$0")/../lib.sh"
cluster_of 1
member 1 "$official/etcd"
up 1
ctl 1 user list
for number in {1..20}; do ctl 1 put a "$number"; done
stop 1

member 1 "$etcd"
up 1
equal "$(value 1 a)" 20
eventually ctl 1 member add n2 --peer-urls "$(peer_url 2)"
cluster_of 1 2
member 2 "$etcd" --initial-cluster-state existing
up 2 1
ctl 1 put a both
equal "$(value 2 a)" both
