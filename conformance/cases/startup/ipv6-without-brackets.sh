#!/usr/bin/env bash
# An installer writes IPv6 addresses into URLs without brackets. The server refuses them, since no client could use them.
. "$(dirname "$0")/../lib.sh"
for url in http://2001:db8::2:2379 http://2001:db8:1:0:be24:11ff:fe6c:6e3d:2379 http://::1:2379; do
    refuses "$url" "$etcd" --advertise-client-urls "$url"
done
start "$etcd" --advertise-client-urls 'http://[2001:db8::2]:2379'
expect 'http://[2001:db8::2]:2379' ctl 1 member list
