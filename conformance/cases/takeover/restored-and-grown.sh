#!/usr/bin/env bash
# An operator restored a backup with a higher revision, as Kubernetes' manual says, so that watchers notice. etcd has run on it since, and has
# written snapshots. Now another server takes over the directory, and etcd gets it back.
. "$(dirname "$0")/../lib.sh"
start "$official/etcd"
for number in 1 2 3; do ctl 1 put "k$number" old; done
lease=$(grant 1 900)
ctl 1 put held x --lease "$lease"
ctl 1 snapshot save backup.db
stop 1
rm -rf default.etcd
"$official/etcdutl" snapshot restore backup.db --data-dir default.etcd --bump-revision 1000000 --mark-compacted
start "$official/etcd" --snapshot-count 5 --snapshot-catchup-entries 2
for number in {1..20}; do ctl 1 put k1 "$number"; done
stop 1

for server in "$etcd" "$official/etcd"; do
    start "$server"
    equal "$(value 1 k1)" 20
    expect '"Revision" : 1000' ctl 1 get k2 --write-out fields
    expect 'has been compacted' ctl 1 get k2 --rev 5
    expect held ctl 1 lease timetolive "$lease" --keys
    ctl 1 put k3 new
    stop 1
done
