#!/usr/bin/env bash
# A pod of a cluster with IPv4 and IPv6 listens on 0.0.0.0, as most manifests say. Clients come over either.
. "$(dirname "$0")/../lib.sh"
if ! grep -qs ' lo$' /proc/net/if_inet6; then
    echo "no IPv6 on this machine"
    exit
fi
start "$etcd" --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls http://127.0.0.1:2379 --listen-metrics-urls http://0.0.0.0:2381
for host in 127.0.0.1 '[::1]'; do
    "$official/etcdctl" --endpoints "$host:2379" --command-timeout 60s put a b
    eventually says 200 status "http://$host:2381/health"
done
