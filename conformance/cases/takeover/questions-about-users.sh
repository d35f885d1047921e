#!/usr/bin/env bash
# etcd puts even questions about users into its log, also while authentication is off. The other members apply and replay them.
. "$(dirname "$0")/../lib.sh"
cluster_of 1 2 3
member 1 "$official/etcd"
for number in 2 3; do member "$number" "$etcd"; done
up 1 2 3
expect 'Authentication Status: false' ctl 1 auth status
ctl 1 user list
ctl 1 role list
ctl 1 put a b
equal "$(value 2 a)$(value 3 a)" bb

crash 2 3
for number in 2 3; do member "$number" "$etcd"; done
up 1 2 3
eventually all_agree 1 2 3
