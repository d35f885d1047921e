#!/usr/bin/env bash
# A backup cannot answer, or does not fit.
# Not with etcd: it prints no such advice.
. "$(dirname "$0")/../remedies.sh"
found 1
back_up_to_store
etcdctl put b first
unrecorded=$(date +%FT%T.%N%:z)
etcdctl put b second
launch 9 etcdutl backup follow 'the store'
eventually says second etcdutl backup get 'the store' b
stop 9 1

fails etcdutl backup restore 'the store' --data-dir new --at "$unrecorded" --tolerance 1ns
expect first follow 'backup history' KEY=b

cp -r 'the store' 'a bad store'
find 'a bad store' -type f -path '*seg*' -exec truncate --size -10 {} +
fails etcdutl backup history 'a bad store' b
expect 'Timeline 1' follow 'backup list'

# A new cluster has the same id and another history. The damage is in a later page than the row that differs.
rm -r "$(data 1)"
found 1
etcdctl put b other
etcdctl put b second
for _ in {1..8}; do filler 3000 | etcdctl put c; done
etcdctl put c latest
stop 1
overwrite "$(db 1)" latest broken
fails etcdutl backup repair 'the store' --data-dir "$(data 1)"
expect 'Timeline 1' follow 'backup list'

# The cluster begins anew. The follower waits for its flag, and its retention keeps the first timeline.
rm -r "$(data 1)"
found 1
: >log9
launch 9 etcdutl backup follow 'the store'
eventually grep -q 'the backup has stopped' log9
stop 9
accept=$(grep -o -m 1 -- '--accept-cluster-id [0-9a-f]*' log9)
launch 9 etcdutl backup follow 'the store' --keep 1s --flush-interval 1s "${accept/ /=}"
eventually grep -q 'stored a base' log9
eventually grep -q 'retention keeps the earlier timelines' log9
stop 9
advice=$(<log9)
prune="etcdutl $(command_with 'backup prune') 'the store' --keep 0s"
fails in_shell "$prune --drop-timeline 9"
advice=$(in_shell "etcdutl $(command_with --dry-run) 'the store' --keep 0s")
in_shell "$prune $(grep -o -- '--drop-timeline 1' <<<"$advice")"
expect_no 'Timeline 1' etcdutl backup list 'the store'
