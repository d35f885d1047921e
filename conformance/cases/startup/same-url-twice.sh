#!/usr/bin/env bash
# A template lists the same client URL twice.
. "$(dirname "$0")/../lib.sh"
start "$etcd" --listen-client-urls http://127.0.0.1:2379,http://127.0.0.1:2379 --advertise-client-urls http://127.0.0.1:2379
ctl 1 put a 1
