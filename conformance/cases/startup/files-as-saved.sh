#!/usr/bin/env bash
# Configuration files as editors, templates and other tools save them: line ends of Windows, a byte order mark, JSON, empty values, a large
# number with an exponent, keys in another letter case, and empty sections.
. "$(dirname "$0")/../lib.sh"
starts_with() {
    rm -rf d
    printf %b "$1" >config.yml
    start "$etcd" --config-file config.yml
    expect ", n1, " ctl 1 member list
    stop 1
}

plain='name: n1\ndata-dir: d\n'
starts_with 'name: n1\r\ndata-dir: d\r\n'
starts_with "\\xef\\xbb\\xbf$plain"
starts_with '{"name": "n1", "data-dir": "d"}'
starts_with "${plain}wal-dir:\ninitial-cluster:\ninitial-cluster-state: ''\ndiscovery:\nlog-outputs: []\ncors:\n"
starts_with "${plain}snapshot-count: 5e3\nquota-backend-bytes: 8.589934592e+09\n"
starts_with 'Name: n1\nDATA-DIR: d\n'
starts_with "${plain}client-transport-security:\n  cert-file:\n  client-cert-auth: false\npeer-transport-security:\n  cert-file:\n  auto-tls: false\n"
