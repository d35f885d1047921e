#!/usr/bin/env bash
# A downgrade is enabled through the one member of etcd in a cluster. The others follow, and go on serving.
. "$(dirname "$0")/../lib.sh"
cluster_of 1 2 3
member 1 "$official/etcd"
for number in 2 3; do member "$number" "$etcd"; done
up 1 2 3
eventually says '"etcdcluster":"3.7.0"' page 1 /version
eventually ctl 1 downgrade enable 3.6.0
for number in 2 3; do eventually says '"etcdcluster":"3.6.0"' page "$number" /version; done
ctl 1 put a b
equal "$(value 2 a)$(value 3 a)" bb
