#!/usr/bin/env bash
# A newer release runs the cluster, or has run on the directory.
# Not with etcd: it prints no such advice.
. "$(dirname "$0")/../remedies.sh"
server=$official/etcd38 found 1
eventually says '"storage":"3.8.0"' page 1 /version

etcdctl member add n2 --learner --peer-urls "$(peer_url 2)"
cluster_of 1 2
is_refused 2 --initial-cluster-state existing
expect 3.7. follow 'etcd --version'
expect 3.8. follow curl
etcdctl member remove "$(member_id 1 2)"

stop 1
expect 'a newer release' etcdutl verify "$(data 1)"
is_refused 1
server=$official/etcd38 run 1
serves 1
expect 'downgrade enable 3.7' etcdctl migrate plan --allow-unsafe-release
follow 'downgrade enable' VERSION=3.7
eventually says '"storage":"3.7.0"' page 1 /version
expect 3.7.0 follow 'endpoint status'
stop 1
run 1
serves 1
