#!/usr/bin/env bash
# The .snap files in a directory of etcd are lost, after etcd has deleted the beginning of its log.
. "$(dirname "$0")/../lib.sh"
has_purged() { ! says 0000000000000000-0 ls default.etcd/member/wal; }

start "$official/etcd" --max-wals 1 --snapshot-count 50
"$official/benchmark" put --total 260 --val-size 1000000 --key-space-size 20 >/dev/null
eventually has_purged
ctl 1 put a b
stop 1
rm default.etcd/member/snap/*.snap

start "$etcd"
equal "$(value 1 a)" b
