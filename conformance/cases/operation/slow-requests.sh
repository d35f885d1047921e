#!/usr/bin/env bash
# An operator wants to know who sends slow requests, and for which keys.
. "$(dirname "$0")/../lib.sh"
start "$etcd" --warning-apply-duration=1ns --warning-unary-request-duration=1ns
ctl 1 get /registry/pods --prefix
eventually says /registry/pods grep '"msg":"apply request took too long"' log1
eventually says '"request content":"key:\"/registry/pods\"' grep '"msg":"request stats".*"remote":"127.0.0.1:' log1
expect 'etcd_server_slow_apply_total' page 1 /metrics
