#!/usr/bin/env bash
# The commands for standbys refuse, or leave a step to do.
# Not with etcd: it prints no such advice.
. "$(dirname "$0")/../remedies.sh"
found 1
add_standby 2
ETCDCTL_ENDPOINTS=$(client_url 2)

eventually finds 'the standby n2'
eventually in_shell "$advice"

fails etcdctl standby takeover --yes
in_shell "$(command_with 'standby move') --yes"
eventually has_ended 1
serves 2

# The move has removed the first member for good.
rm -r "$(data 1)"
is_refused 1 --self-heal --join
eventually follow 'member add'
run_empty 1
serves 1
eventually etcdctl member remove "$(member_id 2 1)"

eventually etcdctl member add n3 --learner --peer-urls "$(peer_url 3)"
cluster_of 2 3
run_empty 3 --standby
serves 3
ETCDCTL_ENDPOINTS=$(client_url 3)
stop 3
ctl 2 put only-there v
stop 2
is_refused 3 --force-new-cluster
forced=$(command_with 'standby takeover')
run 3 --standby
eventually says 'standby takeover' etcdctl standby move --yes --wait 1s
advice=$said
equal "$(command_with 'standby takeover')" "$forced"
advice=$(in_shell "$forced --yes")
serves 3

lost=${advice##*lost writes: }
ETCDCTL_COMMAND_TIMEOUT=2s fails in_shell "$lost"
expect only-there follow dump-logs DATA_DIR="$(printf %q "$(data 2)")"
run 2
eventually says only-there in_shell "$lost"
fails etcdctl standby lost
expect "$lost" follow 'standby status'
