#!/usr/bin/env bash
# A directory on which etcd has enabled authentication stays closed to callers without a login.
. "$(dirname "$0")/../lib.sh"
start "$official/etcd"
ctl 1 put secret treasure
add_users 1
ctl 1 auth enable
stop 1

start "$etcd"
expect 'etcdserver: user name is empty' ctl 1 get secret
expect 'etcdserver: user name is empty' ctl 1 put secret stolen
expect 'Authentication Status: true' ctl 1 auth status
expect treasure ctl 1 --user root:pw get secret
