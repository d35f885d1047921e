#!/usr/bin/env bash
# In a rollback, etcd is started before the member has stopped. A defragmentation replaces the database for which it waits.
. "$(dirname "$0")/../lib.sh"
start "$etcd"
ctl 1 put a 1
cluster_of 2
member 2 "$official/etcd" --data-dir default.etcd
eventually says "db file is flocked by another process" cat log2
ctl 1 defrag
eventually has_ended 2
ctl 1 put a 2
stop 1
member 2 "$official/etcd" --data-dir default.etcd
up 2
equal "$(value 2 a)" 2
