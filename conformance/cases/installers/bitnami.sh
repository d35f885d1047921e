#!/usr/bin/env bash
# Bitnami's image exports every variable that it knows, empty or not, and gives etcdctl a password before authentication is on. A
# pod with data starts etcd on trial, and reads from the log whether it is still a member.
. "$(dirname "$0")/../lib.sh"
openssl genrsa -traditional -out token.pem 2048
root=(--user root:secret)
variables=()

# pod N [FLAG...]
pod() {
    launch "$1" env ETCD_NAME="n$1" ETCD_DATA_DIR="data$1" ETCD_INITIAL_CLUSTER="$cluster" ETCD_INITIAL_CLUSTER_STATE=new \
        ETCD_{LISTEN,ADVERTISE}_CLIENT_URLS="$(client_url "$1")" ETCD_{LISTEN,INITIAL_ADVERTISE}_PEER_URLS="$(peer_url "$1")" \
        ETCD_AUTH_TOKEN=jwt,priv-key=token.pem,sign-method=RS256,ttl=10m ETCD_{AUTO_TLS,PEER_AUTO_TLS,CLIENT_CERT_AUTH}=false \
        ETCD_{CERT_FILE,KEY_FILE,TRUSTED_CA_FILE,INITIAL_CLUSTER_TOKEN,EXTRA_AUTH_FLAGS}= ETCD_ON_K8S=yes ETCD_ROOT_PASSWORD=secret \
        ETCD_CONF_FILE=conf/etcd.yaml ETCD_NEW_MEMBERS_ENV_FILE="data$1/new_member_envs" ETCD_{VOLUME,SNAPSHOTS,TMP}_DIR=/volume \
        ETCD_PORT=tcp://127.0.0.1:2379 ETCD_SERVICE_HOST=127.0.0.1 "${variables[@]}" "$etcd" "${@:2}"
}

# trial N TEXT: starts a member until it has logged the text.
trial() {
    rm "log$1"
    pod "$1"
    eventually grep -qsE "$2" "log$1"
    kill "${pids[$1]}" 2>/dev/null || true
    eventually has_ended "$1"
}

# A failing status means that the cluster is new. The third pod is late, so the cluster has not agreed on a version yet.
rejects '' our_ctl 1,2,3 endpoint status --cluster "${root[@]}" --dial-timeout 1s --command-timeout 1s
cluster_of 1 2 3
pod 1
pod 2
up 1 2
our_ctl 2 endpoint health "${root[@]}"
expect 'Authentication Status: false' our_ctl 1,2,3 auth status
our_ctl 1,2,3 user add root --interactive=false <<<secret
our_ctl 1,2,3 user grant-role root root
our_ctl 1,2,3 auth enable
export ETCDCTL_USER=root:secret
ctl 1 put a 1
stop 1
pod 1
up 1 2

# The late pod finds a running cluster. It replaces its member, and keeps the printed variables in its data directory.
our_ctl 1,2,3 endpoint status --cluster
remove_member 1,2,3 3 1
eventually our_ctl 1,2 member add n3 --peer-urls="$(peer_url 3)" >added
mkdir -m 700 data3
grep ^ETCD_ added >data3/new_member_envs
mapfile -t variables < <(xargs -n 1 <data3/new_member_envs)
pod 3
variables=()
up 3
equal "$(value 3 a)" 1

# A fatal line, too, would make the pod delete its data.
stop 3
trial 3 'established TCP streaming connection with remote peer'
expect_no 'permanently removed' cat log3
expect_no '"level":"fatal"' cat log3
up 1 2
remove_member 1,2,3 3 1
trial 3 'the member has been permanently removed from the cluster|ignored streaming request; ID mismatch'

# The chart's jobs and its probe.
our_ctl 2 endpoint health
our_ctl 2 snapshot save db-today
our_ctl 1,2 defrag
expect ok page 2 /livez
crash 1 2
unset ETCDCTL_USER

# With a configuration file, the chart's variables stay.
echo 'data-dir: configured' >etcd.yaml
pod 1 --config-file etcd.yaml
up 1
stop 1

# The variables for a certificate leave the image's default URL without TLS.
make_certificates
cluster_of 4
variables=(ETCD_CERT_FILE=peer.crt ETCD_KEY_FILE=peer.key)
pod 4
up 4
