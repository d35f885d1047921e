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

# Neither the WAL nor a confirmed hash may decide the tie.
printf '%s\n' 'value("a") = "other"' '' 'put a wrong' '' '' | etcdctl txn
serves 2
alter 2
stop 1
rm -f "$(data 1)/member/comparison" "$(data 2)/member/comparison"
for number in 1 2; do run "$number" --self-heal --corrupt-check-time 1s; done
eventually finds 'no majority decides'
logs 1 'none has a majority'
expect 'member remove' follow doctor
