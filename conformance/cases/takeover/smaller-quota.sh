#!/usr/bin/env bash
# One member has a smaller quota than the other, and is over it. A lease that is granted through the other raises its alarm.
. "$(dirname "$0")/../lib.sh"
cluster_of 1 2
member 1 "$official/etcd"
member 2 "$etcd"
up 1 2
for number in {1..30}; do filler 500 | ctl 1 put "k$number"; done
stop 2
member 2 "$etcd" --quota-backend-bytes 21000
up 2 1
expect 'granted with TTL(100s)' ctl 1 lease grant 100
eventually says NOSPACE ctl 1 alarm list
