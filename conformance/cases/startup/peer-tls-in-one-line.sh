#!/usr/bin/env bash
# A configuration file has the section for peer TLS in YAML's flow style.
. "$(dirname "$0")/../lib.sh"
make_certificates
cat >config.yml <<YAML
name: n1
listen-peer-urls: https://127.0.0.1:2380
initial-advertise-peer-urls: https://127.0.0.1:2380
peer-transport-security: {cert-file: peer.crt, key-file: peer.key, trusted-ca-file: ca.crt, client-cert-auth: true}
YAML
start "$etcd" --config-file config.yml
expect 'n1, https://127.0.0.1:2380' ctl 1 member list
