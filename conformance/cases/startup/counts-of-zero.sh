#!/usr/bin/env bash
# A template writes 0 for settings that it has no value for. That means the default: not a snapshot after each entry, and not a
# compaction in steps of no rows.
. "$(dirname "$0")/../lib.sh"
start "$etcd" --snapshot-count=0 --compaction-batch-limit=0
for number in {1..20}; do ctl 1 put k "$number"; done
ctl 1 compaction --physical 20
eventually says 'finished scheduled compaction' cat log1
expect_no .snap ls default.etcd/member/snap
