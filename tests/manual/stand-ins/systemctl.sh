#!/bin/bash
# Stands in for systemctl. It adds --no-block to dist/check/systemctl.sh, which runs the package's units.
if [[ $1 == --no-block ]]; then
    exec setsid --fork systemctl-and-wait "${@:2}" </dev/null >>/var/log/etcd.log 2>&1
fi
exec systemctl-and-wait "$@"
