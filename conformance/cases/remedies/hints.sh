#!/usr/bin/env bash
# The hints after an error of etcdctl, which only a terminal gets.
# Not with etcd: it prints no such advice.
. "$(dirname "$0")/../remedies.sh"
found 1 --prefix-quotas '/full/ keys=1'
etcdctl put /full/1 v
etcdctl compaction 3
add_standby 2

# The command that fails | the command in its advice | what the operator fills in | what that prints.
while IFS='|' read -r failing advised value expected; do
    fails script --quiet --return --command "$failing --debug" /dev/null </dev/null
    expect "$expected" follow "$advised" ${value:+"$value"}
done <<END
etcdctl put /full/2 v|usage||/full/
etcdctl get a --rev 2|etcdctl get||"Revision" : 3
ETCDCTL_USER=app:pw etcdctl get a|user get|NAME=app|Roles: app
ETCDCTL_USER=app:pw etcdctl get a|role get|ROLE=app|/app/
etcdctl settings set nonsense=1|settings list||log-level
etcdctl settings get nonsense|settings list||log-level
env -u ETCDCTL_ENDPOINTS etcdctl --endpoints $(client_url 2) member list|3379 etcdctl member list||n1
END

etcdctl put /etcdctl-check-perf/left v
fails etcdctl check perf
equal "$(in_shell "$(cut -d"'" -f2 <<<"$advice")")" 1

fails etcdctl doctor config -- etcd --heartbeat-interval 0
expect --heartbeat-interval follow --help
