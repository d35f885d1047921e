#!/usr/bin/env bash
# Two of three members are lost, and the last has a new address. As in `k3s server --cluster-reset`, it is forced to be a cluster of
# its own, with a configuration file in its data directory. Then its URL is corrected, and new members join as learners.
. "$(dirname "$0")/../lib.sh"

# from_file N DIRECTORY [LINE]
from_file() {
    mkdir -p "$2"
    chmod 700 "$2"
    cat >"$2/config" <<YAML
name: ${2/data/n}
data-dir: $2
listen-client-urls: $(client_url "$1")
advertise-client-urls: $(client_url "$1")
listen-peer-urls: $(peer_url "$1")
initial-advertise-peer-urls: $(peer_url "$1")
initial-cluster: $cluster
heartbeat-interval: 500
election-timeout: 5000
${3:-}
YAML
    launch "$1" "$etcd" --config-file "$2/config"
}

cluster_of 1 2 3
for number in 1 2 3; do from_file "$number" "data$number"; done
up 1 2 3
lease=$(grant 1 600)
ctl 1 put --lease "$lease" b 2
# A forced start drops the entries that the log does not show as committed. The next entry carries that proof to the disk.
ctl 1 put a 1
ctl 1 put last 1
crash 1 2 3
rm -rf data2 data3

# The first member comes back on the ports of number 4.
from_file 4 data1 'force-new-cluster: true'
up 4
# Only etcd still lists the former URL here.
ctl 4 member update "$(ctl 4 member list | cut -d, -f1)" --peer-urls "$(peer_url 4)"
stop 4
cluster=n1=$(peer_url 4)
from_file 4 data1
up 4
expect "n1, $(peer_url 4), $(client_url 4)" ctl 4 member list
equal "$(value 4 a)$(value 4 b)" 12
expect 'granted with TTL(600s)' ctl 4 lease timetolive "$lease"

for number in 2 3; do
    eventually ctl 4 member add "n$number" --learner --peer-urls "$(peer_url "$number")"
    cluster+=,n$number=$(peer_url "$number")
    from_file "$number" "data$number" 'initial-cluster-state: existing'
    eventually ctl 4 member promote "$(member_id 4 "$number")"
    up "$number"
done
stop 4
up 2 3
equal "$(value 3 b)" 2
