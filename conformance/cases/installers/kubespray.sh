#!/usr/bin/env bash
# kubespray's plays decide by etcdctl's exit codes and lines. One resumes an interrupted join, one replaces a broken member, and
# one recovers a lost quorum from the survivor's snapshot.
. "$(dirname "$0")/../lib.sh"
use_tls
export ETCDCTL_API=3

# service N STATE: starts a member with only variables. Ansible writes booleans with a capital.
service() {
    launch "$1" env ETCD_NAME="n$1" ETCD_DATA_DIR="data$1" ETCD_INITIAL_CLUSTER="$cluster" ETCD_INITIAL_CLUSTER_STATE="$2" \
        ETCD_{LISTEN,ADVERTISE}_CLIENT_URLS="$(client_url "$1")" ETCD_{LISTEN,INITIAL_ADVERTISE}_PEER_URLS="$(peer_url "$1")" \
        ETCD_{,PEER_}TRUSTED_CA_FILE=ca.crt ETCD_{,PEER_}CERT_FILE=peer.crt ETCD_{,PEER_}KEY_FILE=peer.key \
        ETCD_CLIENT_CERT_AUTH="${secure_client:-true}" ETCD_PEER_CLIENT_CERT_AUTH=True ETCD_FEATURE_GATES=InitialCorruptCheck=True \
        ETCD_INITIAL_CLUSTER_TOKEN=k8s_etcd ETCD_AUTO_COMPACTION_RETENTION=8 ETCD_METRICS=basic "$etcd"
}

# is_sound MEMBERS: the check that chooses the initial state, and that a play waits for.
is_sound() { our_ctl "$1" endpoint --cluster status && our_ctl "$1" endpoint --cluster health; }

# census MEMBERS: if the health check fails, prints the numbers of lines from which a recovery tells whether there is a quorum.
census() {
    our_ctl "$1" endpoint health --dial-timeout 2s --command-timeout 2s >out 2>err ||
        echo "$(grep -c 'is healthy' out || true) healthy, $(grep -c 'is unhealthy' err || true) unhealthy"
}

[[ $("$etcd" --version) =~ etcd\ Version:\ [0-9]+\.[0-9]+\.[0-9]+ ]]
cluster_of 1 2
service 1 new
service 2 new
up 1 2
ctl 1 put a 1

# A play starts a new node's service before it adds the member, and ignores that failure. It is interrupted after the addition.
cluster_of 1 2 3
service 3 existing
eventually has_ended 3
eventually our_ctl 1,2,3 member add n3 --peer-urls="$(peer_url 3)"
is_sound 1,2,3
service 3 existing
up 3
is_sound 1,2,3

# A changed setting takes a backup, and restarts the service.
our_ctl 1 snapshot save backup.db
stop 1
secure_client=false service 1 existing
up 1 2 3

# Runbooks also name the members as arguments.
our_ctl 1 endpoint health "$(client_url 1)" "$(client_url 2)" "$(client_url 3)"

# With a quorum, a recovery removes the broken member.
crash 3
up 1 2
eventually says '2 healthy, 1 unhealthy' census 1,2,3
remove_member 1,2,3 3 1

# The quorum is lost. The play ends unless the survivor's snapshot is saved with the exit code 0.
crash 2
equal "$(census 1,2)" '0 healthy, 2 unhealthy'
our_ctl 1 snapshot save rescue.db
stop 1
rm -r data1 data2
cluster_of 1
our_utl snapshot restore rescue.db --name n1 --data-dir data1 --initial-cluster "$cluster" --initial-cluster-token k8s_etcd \
    --initial-advertise-peer-urls "$(peer_url 1)"
service 1 existing
up 1
our_ctl 1,2 member add n2 --peer-urls="$(peer_url 2)"
cluster_of 1 2
service 2 existing
up 2
equal "$(value 2 a)" 1
