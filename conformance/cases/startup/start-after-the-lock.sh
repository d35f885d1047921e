#!/usr/bin/env bash
# A new container waits for the database, and goes on by itself when the old one ends.
. "$(dirname "$0")/../lib.sh"
start "$etcd"
ctl 1 put a 1
cluster_of 2
member 2 "$etcd" --data-dir default.etcd
eventually says 'db file is flocked by another process' cat log2
stop 1
up 2
equal "$(value 2 a)" 1
