#!/usr/bin/env bash
# robustness.sh FOLDER: makes a Go module with a copy of etcd's robustness suite, whose WAL reader skips lease checkpoints.
#
# That reader panics at any request that it does not know. etcd writes checkpoints only with a feature gate that the suite leaves
# off, but our leaders write them after a short term. They change no key and no revision, so the suite's model loses nothing.
set -euo pipefail
bash "$(dirname "$0")/copy.sh" "$1" robustness

reader=$1/etcd-tests/robustness/report/wal.go
sed -i 's/case raftReq.DowngradeInfoSet != nil/&, raftReq.LeaseCheckpoint != nil/' "$reader"
grep -q LeaseCheckpoint "$reader" || { echo "The edit does not fit $reader." >&2; false; }
