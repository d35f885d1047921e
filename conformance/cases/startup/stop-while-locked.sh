#!/usr/bin/env bash
# A new container starts while the old one still has the database. It says what it waits for, and can be stopped meanwhile.
. "$(dirname "$0")/../lib.sh"
start "$etcd"
cluster_of 2
member 2 "$etcd" --data-dir default.etcd
eventually says 'db file is flocked by another process' cat log2
stop 2
ctl 1 put a 1
