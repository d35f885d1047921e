#!/usr/bin/env bash
# A compose file spells the log level as other programs take it, beside variables of an image that etcd does not know.
. "$(dirname "$0")/../lib.sh"
export ALLOW_NONE_AUTHENTICATION=yes ETCD_ENABLE_V2=true
for level in WARN ERROR warning; do
    rm -f log1
    ETCD_LOG_LEVEL=$level start "$etcd"
    stop 1
    # The variables are reported before the level is known.
    expect_no '"info"' grep -v 'environment variable' log1
done
