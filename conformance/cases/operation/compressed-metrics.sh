#!/usr/bin/env bash
# Prometheus asks for compression, which makes a scrape about a tenth of its size.
. "$(dirname "$0")/../lib.sh"
start "$etcd"
page 1 /metrics --header 'Accept-Encoding: gzip' --output scrape.gz
expect etcd_server_has_leader gunzip --stdout scrape.gz
size=$(wc -c <scrape.gz)
((size <= 20000)) || fail "a scrape has $size bytes"
