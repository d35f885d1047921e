#!/usr/bin/env bash
# A member of 3.5 has keys of the API v2, first in its log and then in a snapshot. The plan fails, and quorate starts only once it may drop them.
# Not with etcd: it has no doctor and no plan.
. "$(dirname "$0")/../lib.sh"
for count in 100000 2; do
    rm -rf default.etcd log1
    ETCD_ENABLE_V2=true start "$official/etcd-3.5.37" --snapshot-count "$count"
    expect_no v2 our_ctl 1 migrate plan --wait=1m
    page 1 /v2/keys/a --fail -X PUT --data value=b
    for number in {1..9}; do ctl 1 put "k$number" v; done
    expect 'keys of the API v2' our_ctl 1 doctor --observe=1s
    expect 'FAILED  no keys of the API v2 are lost' our_ctl 1 migrate plan
    our_ctl 1 migrate plan --drop-v2-keys
    expect write-only-drop-data our_ctl 1 migrate plan --drop-v2-keys
    stop 1
    expect 'disallowed custom content in v2store' timeout 60 "$etcd"
    start "$etcd" --v2-deprecation=write-only-drop-data
    eventually says 'dropping the keys of the API v2' cat log1
    stop 1
done
