#!/usr/bin/env bash
# etcd's tool has restored a backup, and no server has run on the directory yet.
. "$(dirname "$0")/../lib.sh"
back_up "$official/etcd"
restore 1
member 1 "$etcd"
up 1
equal "$(value 1 a)" saved
ctl 1 put a new
