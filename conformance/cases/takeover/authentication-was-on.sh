#!/usr/bin/env bash
# An operator enabled authentication on etcd, then disabled it. The users, roles and log entries from that time remain.
. "$(dirname "$0")/../lib.sh"
start "$official/etcd"
add_users 1
ctl 1 auth enable
ctl 1 --user app:pw put /app/a 1
expect 'permission denied' ctl 1 --user app:pw put /other 1
ctl 1 --user root:pw auth disable
ctl 1 put /free 1
crash 1

start "$etcd"
equal "$(ctl 1 get / --prefix --keys-only | tr -d '\n')" /app/a/free
ctl 1 put /free 2
stop 1

start "$official/etcd"
expect app ctl 1 user list
