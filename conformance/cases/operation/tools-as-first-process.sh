#!/usr/bin/env bash
# As the first process of a container, a tool ends on SIGTERM, for which the kernel has no default there.
# Not with etcd: it is about the tools beside the server.
. "$(dirname "$0")/../lib.sh"
# Runs a program as the first process, beside one that waits for its handler and then sends the signal. That has the 15th bit.
cat >first <<'END'
(until [[ $(</proc/1/comm) == etcd* ]] && (($(sed -n 's/^SigCgt:\t/0x/p' /proc/1/status) >> 14 & 1)); do sleep 0.1; done; kill -TERM 1) &
exec "$@"
END
ends() {
    local code=0
    launch 1 unshare --map-root-user --pid --fork --kill-child --mount-proc bash first "$(dirname "$etcd")/$1" "${@:2}"
    eventually has_ended 1
    wait "${pids[1]}" || code=$?
    equal "$code" 143
}
ends etcdctl --dial-timeout 1h --command-timeout 1h get key
mkfifo db
ends etcdutl snapshot restore db --skip-hash-check --data-dir data
