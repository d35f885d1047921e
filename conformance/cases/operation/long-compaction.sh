#!/usr/bin/env bash
# An operator waits for a compaction that takes longer than other requests may: 10,000 rows, in steps of 10 with pauses between them.
. "$(dirname "$0")/../lib.sh"
start "$etcd" --compaction-batch-limit 10
puts=
for number in {100..199}; do
    puts+="${puts:+,}{\"requestPut\":{\"key\":\"$(printf %s "$number" | base64)\"}}"
done
for _ in {1..100}; do
    expect '"succeeded"' post 1 kv/txn "{\"success\":[$puts]}"
done
ctl 1 compaction --physical 101 --command-timeout 300s
