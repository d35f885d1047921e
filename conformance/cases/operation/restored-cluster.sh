#!/usr/bin/env bash
# A backup of one member becomes a cluster of three, whose members then restart one after the other.
. "$(dirname "$0")/../lib.sh"
back_up "$etcd"
cluster_of 1 2 3
for number in 1 2 3; do
    restore "$number"
    member "$number" "$etcd"
done
up 1 2 3
equal "$(value 1 a)" saved
for number in 1 2 3; do
    stop "$number"
    member "$number" "$etcd"
    up "$number"
    eventually ctl "$number" put a "$number"
done
