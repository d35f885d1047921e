#!/usr/bin/env bash
# Canonical's charm logs in from its first command on, and writes booleans as Python does. It turns TLS on with one member after
# the other, so some peers have no certificate meanwhile.
. "$(dirname "$0")/../lib.sh"
key_type=(-newkey rsa:2048)
password=first

# The charm trusts an application's own certificate, and not its authority.
make_certificates
issue_certificate app
make_certificates
cat ca.crt app.crt >client.pem
cp ca.crt peer.pem

# charm N ARGUMENT...
charm() { our_ctl "$@" --user=root --password="$password"; }

# unit N STATE: starts a member, with TLS if `scheme` says so.
unit() {
    local side
    cat >"config$1" <<YAML
name: n$1
data-dir: data$1
log-outputs: [$folder/etcd$1.log]
enable-log-rotation: true
log-rotation-config-json: '{"maxsize": 100}'
listen-client-urls: $(client_url "$1")
advertise-client-urls: $(client_url "$1")
listen-peer-urls: $(peer_url "$1")
initial-advertise-peer-urls: $(peer_url "$1")
listen-metrics-urls: $(metrics_url "$1")
initial-cluster: $cluster
initial-cluster-state: $2
quota-backend-bytes: 0
strict-reconfig-check: false
force-new-cluster: false
auto-compaction-mode: periodic
auto-compaction-retention: 1h
cipher-suites: [TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256, TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384]
tls-min-version: TLS1.2
tls-max-version: TLS1.3
YAML
    for side in client peer; do
        [[ $scheme == http ]] ||
            echo "$side-transport-security: {cert-file: peer.crt, key-file: peer.key, trusted-ca-file: $side.pem, client-cert-auth: true}"
    done >>"config$1"
    launch "$1" "$etcd" --config-file "config$1"
}

cluster_of 1
unit 1 new
up 1
charm 1 user add root --new-user-password="$password"
our_ctl 1 auth enable
charm 1 put a 1
charm 1 user passwd root --interactive=False < <(printf second)
password=second

# The promotion is sent to all units, of which the learner is one.
for number in 2 3; do
    charm 1 member add "n$number" --peer-urls="$(peer_url "$number")" --learner=True -w=json
    id=$(charm 1 member list | grep -F "$(peer_url "$number")" | cut -d, -f1)
    cluster+=,n$number=$(peer_url "$number")
    unit "$number" existing
    eventually charm "$(seq -s, "$number")" member promote "$id"
    up "$number"
done
expect_no '"health":false' charm 1 endpoint health --cluster -w=json
expect 'etcd_server_has_leader 1' curl --silent "$(metrics_url 3)/metrics"

charm 1 user add app --no-password=True
charm 1 role add app
charm 1 user grant-role app app
charm 1 role grant-permission app --prefix=true readwrite /app/

# A unit passes its certificate as soon as it has one, also to an endpoint without TLS.
export ETCDCTL_CACERT=ca.crt ETCDCTL_CERT=peer.crt ETCDCTL_KEY=peer.key
for number in 1 2 3; do
    scheme=http
    id=$(charm "$number" member list | grep -F ", n$number," | cut -d, -f1)
    plain=$(peer_url "$number")
    charm "$number" member update "$id" --peer-urls="${plain/http/https}"
    stop "$number"
    scheme=https cluster=${cluster/"$plain"/"${plain/http/https}"}
    unit "$number" existing
    eventually charm "$number" endpoint health --command-timeout 5s -w=json
done
eventually charm 1 endpoint health --cluster -w=json

ETCDCTL_CERT=app.crt ETCDCTL_KEY=app.key ctl 2 put /app/key value
charm 1 role delete app
charm 1 user delete app

# Each backup replaces the same file.
charm 2 snapshot save backup.db
charm 2 snapshot save backup.db
equal "$(charm 3 get a --print-value-only)" 1
