#!/usr/bin/env bash
# kubeadm writes the first of these lines up to 1.33, and the second from 1.36. In between, the version of the image decides.
# Not with etcd: 3.7 lacks the flags of the first line.
. "$(dirname "$0")/../lib.sh"
make_certificates
for line in '--experimental-initial-corrupt-check=true --experimental-watch-progress-notify-interval=5s' \
    '--feature-gates=InitialCorruptCheck=true --watch-progress-notify-interval=5s'; do
    read -ra flags <<<"$line"
    launch 1 "$etcd" --name=node --data-dir=data --initial-cluster=node=https://127.0.0.1:2380 --snapshot-count=10000 \
        --{listen,advertise}-client-urls=https://127.0.0.1:2379 --{listen,initial-advertise}-peer-urls=https://127.0.0.1:2380 \
        --listen-metrics-urls=http://127.0.0.1:2381 --{,peer-}cert-file=peer.crt --{,peer-}key-file=peer.key \
        --{,peer-}trusted-ca-file=ca.crt --{,peer-}client-cert-auth=true "${flags[@]}"
    eventually says 200 status http://127.0.0.1:2381/readyz
    expect OK "$official/etcdctl" --endpoints https://127.0.0.1:2379 --cacert ca.crt --cert peer.crt --key peer.key put key value
    stop 1
done
