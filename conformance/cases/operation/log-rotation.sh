#!/usr/bin/env bash
# The log is a file, and must not fill the disk.
. "$(dirname "$0")/../lib.sh"
mkdir logs
start "$etcd" --log-level debug --log-outputs logs/etcd.log --enable-log-rotation \
    --log-rotation-config-json '{"maxsize": 1, "maxage": 7, "maxbackups": 2, "localtime": false, "compress": false}'

writes_rotate_the_log() {
    "$official/benchmark" put --total 1000 --clients 10 >/dev/null 2>&1
    says etcd-2 ls logs
}
eventually writes_rotate_the_log
