#!/usr/bin/env bash
# A database reaches its quota. The operator compacts, defragments and disarms in one script, as the manual says, and has room again.
. "$(dirname "$0")/../lib.sh"
start "$etcd" --quota-backend-bytes 33554432
filler 100000 >small
for number in {1..1000}; do
    ctl 1 put "k$((number % 20))" <small >/dev/null || break
done
expect NOSPACE ctl 1 alarm list

ctl 1 compaction "$(field Revision ctl 1 endpoint status)"
ctl 1 defrag
ctl 1 alarm disarm
size=$(field DBSize ctl 1 endpoint status)
((size < 20000000)) || fail "the file still has $size bytes"
filler 1000000 | ctl 1 put large
