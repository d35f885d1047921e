#!/usr/bin/env bash
# Prepares a disposable CI machine, so that no test has to skip. It needs root.
set -euo pipefail

# Ubuntu keeps ordinary users from attaching strace to a running process, and from mounting in a user namespace.
for setting in yama/ptrace_scope apparmor_restrict_unprivileged_userns; do
    if [[ -e /proc/sys/kernel/$setting ]]; then echo 0 >"/proc/sys/kernel/$setting"; fi
done

# GitHub mounts these folders with the runner's user as their owner. The step `tests` drops root's capabilities, and could not write there.
if [[ -n ${GITHUB_WORKSPACE:-} ]]; then chown root "$HOME" "$GITHUB_WORKSPACE"; fi

# The Kubernetes node of the chart's tests needs controllers. With cgroups v2, a container's root cgroup can pass them on only
# if it has no processes.
if [[ -e /sys/fs/cgroup/cgroup.type ]]; then
    mkdir -p /sys/fs/cgroup/job
    while read -r pid </sys/fs/cgroup/cgroup.procs; do
        echo "$pid" >/sys/fs/cgroup/job/cgroup.procs || [[ ! -e /proc/$pid ]]
    done
    echo '+cpu +cpuset +memory +pids' >/sys/fs/cgroup/cgroup.subtree_control
fi
