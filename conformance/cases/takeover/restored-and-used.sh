#!/usr/bin/env bash
# etcd has run on a restored backup. Its database then still names the voters of the old cluster. The directory is taken over as it is,
# with --force-new-cluster, and after etcd has added and removed a learner.
. "$(dirname "$0")/../lib.sh"
takes_over() {
    member 1 "$etcd" "$@"
    up 1
    equal "$(value 1 a)" changed
    ctl 1 put a new
    stop 1
    rm -rf data1
    cp -a kept data1
}

back_up "$official/etcd"
restore 1
member 1 "$official/etcd"
up 1
ctl 1 put a changed
stop 1
cp -a data1 kept
takes_over
takes_over --force-new-cluster

member 1 "$official/etcd"
up 1
eventually ctl 1 member add n2 --learner --peer-urls "$(peer_url 2)"
eventually ctl 1 member remove "$(member_id 1 2)"
stop 1
takes_over
