#!/usr/bin/env bash
# A directory on which etcd 3.8 has run is refused, and etcd 3.8 can still use it.
. "$(dirname "$0")/../lib.sh"
start "$official/etcd38"
ctl 1 put a b
eventually says '"storage":"3.8.0"' page 1 /version
stop 1

refuses 'version \"3.8.0\" is not supported' "$etcd"
start "$official/etcd38"
equal "$(value 1 a)" b
