#!/usr/bin/env bash
# etcd has begun a downgrade, and another server of its release opens the directory.
. "$(dirname "$0")/../lib.sh"
start "$official/etcd"
ctl 1 put a b
eventually says '"etcdcluster":"3.7.0"' page 1 /version
ctl 1 downgrade enable 3.6.0
eventually says '"etcdcluster":"3.6.0"' page 1 /version
stop 1

start "$etcd"
equal "$(value 1 a)" b
eventually says '"etcdcluster":"3.6.0","storage":"3.6.0"' page 1 /version
