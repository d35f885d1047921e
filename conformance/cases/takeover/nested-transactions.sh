#!/usr/bin/env bash
# A member applies each transaction that etcd has accepted, however deeply it is nested. Asked itself, it may refuse the deepest.
. "$(dirname "$0")/../lib.sh"
nested() {
    local level operation='{"requestPut":{"key":"YQ==","value":"Yg=="}}'
    for ((level = 1; level < $1; level++)); do operation="{\"requestTxn\":{\"success\":[$operation]}}"; done
    echo "{\"success\":[$operation]}"
}

cluster_of 1 2 3
member 1 "$official/etcd" --max-txn-ops 1000
for number in 2 3; do member "$number" "$etcd" --max-txn-ops 1000; done
up 1 2 3
post 2 kv/txn "$(nested 300)" >/dev/null
for depth in 200 300; do
    expect '"succeeded"' post 1 kv/txn "$(nested "$depth")"
done
equal "$(value 2 a)$(value 3 a)" bb

crash 2
member 2 "$etcd" --max-txn-ops 1000
up 2
eventually all_agree 1 2 3
