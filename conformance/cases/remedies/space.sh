#!/usr/bin/env bash
# Findings about space before any alarm.
# Not with etcd: it prints no such advice.
. "$(dirname "$0")/../remedies.sh"
found 1 --quota-backend-bytes $((16 << 20)) --auto-defrag-ratio 0 --prefix-quotas '/full/ keys=1'
filler 500000 >large
write() { for _ in $(seq "$1"); do etcdctl put key <large; done; }

write 26
until finds 'of its quota'; do write 1; done
cures 'of its quota'

write 8
etcdctl compaction --physical "$(field Revision etcdctl get a)"
cures 'is free space'

write 8
advice=$(etcdctl usage)
follow compaction REVISION="$(field Revision etcdctl get a)"
eventually finds 'is free space'
advice=$(etcdctl usage)
follow defrag
eventually is_cured 'is free space'

etcdctl put /full/1 v
eventually finds 'reached their quota'
expect /full/ in_shell "$advice"

# An alarm stops the restore of a prefix.
backed_up=$(field Revision etcdctl get a)
back_up_to_store
etcdctl del a
until says NOSPACE etcdctl alarm list; do write 1 || true; done
fails etcdutl backup restore-prefix 'the store' a --at "$backed_up" --apply
etcdctl settings set quota-backend-bytes=1GiB
follow 'alarm disarm'
etcdutl backup restore-prefix 'the store' a --at "$backed_up" --apply
serves 1
