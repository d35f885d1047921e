#!/usr/bin/env bash
# k3s and RKE2 put all settings into a file, also the certificates with which three members authenticate each other.
. "$(dirname "$0")/../lib.sh"
make_certificates
for number in 1 2 3; do
    mkdir -m 700 "data$number"
    cat >"data$number/config" <<YAML
name: n$number
data-dir: data$number
listen-client-urls: $(client_url "$number")
advertise-client-urls: $(client_url "$number")
listen-peer-urls: https://127.0.0.1:$((number + 1))380
initial-advertise-peer-urls: https://127.0.0.1:$((number + 1))380
initial-cluster: n1=https://127.0.0.1:2380,n2=https://127.0.0.1:3380,n3=https://127.0.0.1:4380
initial-cluster-state: new
heartbeat-interval: 500
election-timeout: 5000
snapshot-count: 10000
logger: zap
log-outputs:
- stderr
client-transport-security:
  cert-file: ""
  key-file: ""
  trusted-ca-file: ""
  client-cert-auth: false
peer-transport-security:
  cert-file: $PWD/peer.crt
  key-file: $PWD/peer.key
  trusted-ca-file: $PWD/ca.crt
  client-cert-auth: true
YAML
    launch "$number" "$etcd" --config-file "data$number/config"
done
up 1 2 3
ctl 1 put a 1
equal "$(value 3 a)" 1
