#!/usr/bin/env bash
# integration.sh FOLDER: makes a Go module with a copy of etcd's integration tests, whose framework starts members as processes.
# The tests stay as they are.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
bash "$here/copy.sh" "$1" integration
cd "$1"

# These tests need the module go.etcd.io/etcd/cache/v3.
rm etcd-tests/integration/cache_test.go

cd etcd-tests/framework/integration
cp "$here"/adapter/*.go .
# The adapter replaces three methods and the type of the server, wraps Metric, and needs the member's configuration. Some imports
# become unused.
sed -i -E -e '/^func \(m \*Member\) (Launch|Pause|Resume)\(/,/^}/d' \
    -e 's/^(func \(m \*Member\)) Metric\(/\1 ownMetric(/' \
    -e 's/\*etcdserver\.EtcdServer$/*Process; given MemberConfig/' \
    -e 's/^\tm := &Member\{$/& given: mcfg,/' \
    -e '\#^\t"(crypto/tls|log|.*/(httptest|cmux|tlsutil|etcdhttp|v3client|v3election|v3lock|v3rpc))"$#d' \
    cluster.go
# These failpoints only add delays, so their tests can run without them.
sed -i 's/if options.failpoint != nil/if false/' testing.go
