#!/usr/bin/env bash
# Clients and members have one authority. The shadow's peer port is as closed as those of the members, and a wrong certificate is named.
# Not with etcd: it has no shadow.
. "$(dirname "$0")/../lib.sh"
mkdir other && (cd other && make_certificates)
make_certificates
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=ann -keyout ann.key -out ann.crt -CA ca.crt -CAkey ca.key \
    -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1 -addext extendedKeyUsage=clientAuth
tls=(--peer-cert-file=peer.crt --peer-key-file=peer.key --peer-trusted-ca-file=ca.crt)
url=https://127.0.0.1:2380 shadow=https://127.0.0.1:3380
start "$official/etcd" --listen-peer-urls $url --initial-advertise-peer-urls $url --initial-cluster default=$url "${tls[@]}" --peer-cert-allowed-cn peer
expect 'would admit everyone' our_ctl 1 migrate shadow --peer-url "$(peer_url 2)"
expect 'certificate' our_ctl 1 migrate shadow --peer-url $shadow -- "${tls[@]}" --peer-cert-file=other/peer.crt --peer-key-file=other/peer.key
expect 'tls' echo "${said,,}"
eventually says 'No shadow has left' our_ctl 1 migrate shadow --clean-up

launch 2 "$(dirname "$etcd")/etcdctl" migrate shadow --peer-url $shadow --duration 0 -- "${tls[@]}"
eventually grep -q 'caught up' log2
members_for() { curl --silent --fail --cacert ca.crt --cert "$1.crt" --key "$1.key" $shadow/members; }
expect quorate-shadow members_for peer
expect_no quorate-shadow members_for ann
expect 'has a shadow' our_ctl 1 doctor --observe=1s
expect_no 'member remove' echo "$said"
