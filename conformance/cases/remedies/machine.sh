#!/usr/bin/env bash
# The machine denies a member space, descriptors or access.
# Not with etcd: it prints no such advice.
if [[ -z ${HAS_OWN_MOUNTS:-} ]]; then
    HAS_OWN_MOUNTS=1 exec unshare --mount --propagation private bash "$0" "$@"
fi
. "$(dirname "$0")/../remedies.sh"
cluster_of 1

mkdir 'a disk'
mount -t tmpfs -o size=10m tmpfs 'a disk'
trap 'umount --lazy "a disk"; clean_up' EXIT
is_refused 1 --wal-dir 'a disk/wal'
expect '/a disk' follow df
mount -o remount,size=300m 'a disk'
run 1 --wal-dir 'a disk/wal'
up 1
stop 1

fails "$etcd" --log-outputs none/log
expect 'No such file' follow 'ls -ld' PATH=none

with_few_files() { ulimit -n 20 && exec "$etcd" "$@"; }
server=with_few_files is_refused 1 --wal-dir 'a disk/wal'
expect nofiles follow ulimit

# The user may read everything, so that it reaches the binary.
as_nobody=(setpriv --reuid 65534 --inh-caps +dac_read_search --ambient-caps +dac_read_search)
if ! "${as_nobody[@]}" true; then
    echo 'skipped: chown needs a second user'
    exit
fi
run_as_nobody() { exec "${as_nobody[@]}" "$etcd" "$@"; }
server=run_as_nobody
is_refused 1 --wal-dir 'a disk/wal'
follow mkdir
follow chown
run 1 --wal-dir 'a disk/wal'
up 1
