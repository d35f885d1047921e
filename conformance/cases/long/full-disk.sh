#!/usr/bin/env bash
# Logs of containers fill the disk. The member ends, and its supervisor starts it again and again. When the logs are deleted, it starts
# without repairs, and has every write that it has acknowledged.
if [[ -z ${HAS_OWN_MOUNTS:-} ]]; then
    HAS_OWN_MOUNTS=1 exec unshare --mount --propagation private bash "$0" "$@"
fi
. "$(dirname "$0")/../lib.sh"

serves_or_has_ended() { has_ended 1 || says '"health":"true"' page 1 /health --max-time 10; }

restart() {
    if is_running 1; then crash 1 || true; fi
    launch 1 "$etcd" --data-dir disk/etcd
}

mkdir disk
mount -t tmpfs -o size=300m tmpfs disk
trap 'umount --lazy disk; clean_up' EXIT
filler 600000 >large
start "$etcd" --data-dir disk/etcd
written=0
for round in 1 2 3; do
    expect 'No space left' dd if=/dev/zero of=disk/container.log bs=1M
    for _ in {1..300}; do
        ctl 1 put "k$((written + 1))" --command-timeout 10s <large >/dev/null || break
        written=$((written + 1))
    done
    for _ in 1 2 3; do
        restart
        eventually serves_or_has_ended
    done

    rm disk/container.log
    restart
    up 1
    ctl 1 put round "$round"
    found=$(field Count ctl 1 get k --prefix --count-only)
    ((found >= written)) || fail "$written writes were acknowledged, and $found are there"
    written=$found
    ctl 1 compaction "$(field Revision ctl 1 get round)"
done
