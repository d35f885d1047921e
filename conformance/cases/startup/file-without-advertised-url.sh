#!/usr/bin/env bash
# As a flag, a URL to listen on needs one to advertise. In a file it does not, and the member advertises the default.
. "$(dirname "$0")/../lib.sh"
printf 'name: n1\nlisten-client-urls: http://127.0.0.1:2379\n' >config.yml
start "$etcd" --config-file config.yml
expect 'n1, http://localhost:2380, http://localhost:2379' ctl 1 member list
