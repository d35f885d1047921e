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
expect imeline follow 'backup list'

rm -r "$(data 1)"
found 1 --initial-cluster-token other
stop 1
overwrite "$(db 1)" saved wrong
fails etcdutl backup repair 'the store' --data-dir "$(data 1)"
expect imeline follow 'backup list'
