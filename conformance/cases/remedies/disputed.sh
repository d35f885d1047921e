#!/usr/bin/env bash
# Members differ, and no majority decides.
# Not with etcd: it prints no such advice.
. "$(dirname "$0")/../remedies.sh"
found 2
add_standby 3
serves 3
alter 3
run 3 --standby
eventually finds 'n3 has stopped serving'
ETCDCTL_ENDPOINTS=$(client_url 3) fails etcdctl standby move --yes --allow-fewer
eventually etcdctl member remove "$(member_id 1 3)"

alter 2
stop 1
for number in 1 2; do run "$number" --self-heal --corrupt-check-time 1s; done
eventually finds 'needs an operator'
expect 'none has a majority' in_shell "$advice"
logs 1 'none has a majority'
equal "$(follow hashkv REVISION=2 | cut -d, -f2 | sort -u | wc -l)" 2
