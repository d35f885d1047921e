#!/usr/bin/env bash
# A member of 3.5 with a configuration file is replaced as the plan says. The way back must stay open.
# Not with etcd: it has no --max-cluster-version.
. "$(dirname "$0")/../lib.sh"
echo 'data-dir: data' >etcd.yml
start "$official/etcd-3.5.37" --config-file etcd.yml
stop 1
start "$etcd" --config-file etcd.yml --max-cluster-version=3.5
equal "$(metric 1 etcd_server_max_cluster_version)" 1
expect_no max-cluster-version our_ctl 1 settings reload
stop 1
ETCD_MAX_CLUSTER_VERSION=3.5 start "$etcd" --config-file etcd.yml
equal "$(metric 1 etcd_server_max_cluster_version)" 1
stop 1
start "$official/etcd-3.5.37" --config-file etcd.yml
stop 1
echo 'max-cluster-version: "3.7"' >>etcd.yml
refuses contradicts "$etcd" --config-file etcd.yml --max-cluster-version=3.5
