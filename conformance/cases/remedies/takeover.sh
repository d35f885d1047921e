#!/usr/bin/env bash
# A standby falls behind, changes its directory in a takeover, and inherits an alarm.
# Not with etcd: it prints no such advice.
. "$(dirname "$0")/../remedies.sh"
found 1
add_standby 2
serves 2
ETCDCTL_ENDPOINTS=$(client_url 2)

# Neither member listens where the other expects it.
stop 2 1
run 1 --listen-peer-urls "$(peer_url 3)"
run 2 --listen-peer-urls "$(peer_url 4)" --standby
serves 1
eventually says 'n2 is down or behind' etcdctl standby move --yes --wait 1s
advice=$said
expect 'n2 is not current' follow 'standby status'

# Another cluster answers in the voter's place.
stop 1
cluster_of 1
run 1 --data-dir other --initial-cluster-token other
up 1
eventually says 'answers for another cluster' etcdctl standby move --yes --wait 1s
advice=$said
ETCDCTL_ENDPOINTS=$(client_url 1),$(client_url 2) expect 'are in different clusters' follow 'standby status'

stop 2 1
cluster_of 1 2
run 1
run 2 --standby
serves 1 2
eventually follow 'standby status'

# A takeover keeps an alarm that names no member.
raise_alarm NOSPACE 0
eventually says NOSPACE etcdctl endpoint status
stop 1

# A takeover restarts the program, which then finds another directory at its path.
mv "$(data 2)" volume
mkdir "$(data 2)"
mv volume/* "$(data 2)"
launch 9 etcdctl standby takeover --yes
eventually has_ended 2
logs 2 'is not the data directory that it had'
expect TARGET follow findmnt
run 2 --standby

eventually has_ended 9
advice=$(grep 'An alarm of the old cluster' log9)
expect NOSPACE follow doctor
eventually finds NOSPACE
# The takeover has compacted already. The remedy says to go on after that error, as an interactive shell does.
in_shell "set +e; $advice"
eventually is_cured NOSPACE
etcdctl put b written
