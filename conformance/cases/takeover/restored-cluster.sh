#!/usr/bin/env bash
# A backup of one member has become a cluster of three members of etcd, which are then replaced one after the other.
. "$(dirname "$0")/../lib.sh"
back_up "$official/etcd"
cluster_of 1 2 3
for number in 1 2 3; do
    restore "$number"
    member "$number" "$official/etcd"
done
up 1 2 3
ctl 1 put a changed
for number in 1 2 3; do
    stop "$number"
    member "$number" "$etcd"
    up "$number"
    eventually ctl "$number" put a "$number"
done
