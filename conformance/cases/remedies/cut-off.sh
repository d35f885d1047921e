#!/usr/bin/env bash
# A member hears from no leader.
# Not with etcd: it prints no such advice.
. "$(dirname "$0")/../remedies.sh"
found 1
etcdctl member add n2 --learner --peer-urls "$(peer_url 2)"
cluster_of 1 2
run_empty 2
eventually etcdctl member promote "$(member_id 1 2)"
add_standby 3
serves 3
standby=$(member_id 1 3)
stop 2
eventually says 'no leader' etcdctl endpoint status

fails script --quiet --return --command 'ETCDCTL_COMMAND_TIMEOUT=1s etcdctl get a --debug' /dev/null
expect 'no leader' follow 'endpoint status'
fails script --quiet --return --command "etcdctl move-leader $standby --debug" /dev/null
ETCDCTL_COMMAND_TIMEOUT=5s expect 'n2 does not answer' follow doctor

# The list of lost writes is incomplete without a quorum, and without its third argument.
kill -STOP "${pids[1]}"
ETCDCTL_ENDPOINTS=$(client_url 3)
advice=$(etcdctl standby takeover --yes)
kill -CONT "${pids[1]}"
lost=${advice##*lost writes: }
ETCDCTL_COMMAND_TIMEOUT=3s eventually says 'has no quorum' in_shell "$lost"
advice=$said
expect saved follow dump-logs DATA_DIR="$(printf %q "$(data 1)")"
run 2
eventually says 'third argument' in_shell "${lost% *}"
advice=$said
expect "$lost" follow 'standby status'
