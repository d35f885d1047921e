#!/usr/bin/env bash
# The metrics port is often open to more callers than the client port, so it must not serve the JSON gateway.
. "$(dirname "$0")/../lib.sh"
start "$etcd" --listen-metrics-urls http://127.0.0.1:2381
eventually says 200 status http://127.0.0.1:2381/metrics
expect '404 page not found' curl --silent --data '{"key":"YQ==","value":"Yg=="}' http://127.0.0.1:2381/v3/kv/put
equal "$(field Count ctl 1 get a)" 0
