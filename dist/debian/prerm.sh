#!/bin/sh
# Stops the server before its removal. An upgrade leaves it running.
set -e

if [ "$1" = remove ] && [ -d /run/systemd/system ]; then
    deb-systemd-invoke stop etcd.service || true
fi
