#!/usr/bin/env bash
# A member is forced at a new address, and keeps the flag. Members of etcd join it, and etcd and its tools run on its directory.
# Not with etcd: it keeps the former address, and acts on the flag at each start.
. "$(dirname "$0")/../lib.sh"

# moved PROGRAM [FLAG...]: starts the first member on the ports of number 4.
moved() {
    member 4 "$1" --name n1 --data-dir data1 "${@:2}"
    up 4
}
count() { ctl 4 member list | wc -l; }

# As the only voter it takes no snapshot, so etcd replays the update from the WAL.
cluster_of 1
member 1 "$etcd"
up 1
ctl 1 put a 1
stop 1
moved "$etcd" --force-new-cluster --backend-batch-interval=1h
crash 4
moved "$official/etcd"
expect "n1, $(peer_url 4)," ctl 4 member list
stop 4

moved "$etcd" --force-new-cluster
cluster=n1=$(peer_url 4)
for number in 2 3; do
    add_learner 4 "$number"
    cluster+=,n$number=$(peer_url "$number")
    member "$number" "$official/etcd" --initial-cluster-state existing
    promote 4 "$number"
    up "$number"
done
expect "n1, $(peer_url 4)," ctl 3 member list

# etcd's tool leaves the same trace as etcd, but the others have a quorum.
stop 4
"$official/etcdutl" defrag --data-dir data1
moved "$etcd" --force-new-cluster
equal "$(count)" 3

stop 4
moved "$official/etcd"
ctl 4 put a 2
crash 2 3 4
moved "$etcd" --force-new-cluster
equal "$(count) $(value 4 a)" '1 2'
