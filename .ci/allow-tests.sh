#!/usr/bin/env bash
# Turns off two restrictions of Ubuntu on a disposable CI machine, which would make tests without privileges skip: attaching strace to
# a running process, and mounting in a user namespace. It needs root.
set -euo pipefail
for setting in yama/ptrace_scope apparmor_restrict_unprivileged_userns; do
    if [[ -e /proc/sys/kernel/$setting ]]; then echo 0 >"/proc/sys/kernel/$setting"; fi
done
