#!/usr/bin/env bash
# The first of three members waits for the others. Its metrics port answers meanwhile, so that the kubelet does not kill it.
. "$(dirname "$0")/../lib.sh"
cluster_of 1 2 3
member 1 "$etcd" --listen-metrics-urls http://127.0.0.1:2381
for path in metrics livez 'health?serializable=true'; do
    eventually says 200 status "http://127.0.0.1:2381/$path"
done
