#!/usr/bin/env bash
# An image sets ETCD_VERSION for its own purposes, which is also the variable of the flag --version.
. "$(dirname "$0")/../lib.sh"
ETCD_VERSION=v3.5.9 start "$etcd"
ctl 1 put a 1
