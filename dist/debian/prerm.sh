#!/bin/sh
# Stops the server and its backup before their removal. An upgrade leaves them running.
set -e

if [ "$1" = remove ] && [ -d /run/systemd/system ]; then
    deb-systemd-invoke stop etcd-backup-verify.timer etcd-backup.service etcd.service || true
fi
