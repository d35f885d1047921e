#!/bin/sh
# Completes what preinst has begun.
set -e

# If quorate is installed in the same run, its postinst has done this already.
if [ -e /etc/default/etcd.dpkg-kept ]; then
    mv /etc/default/etcd.dpkg-kept /etc/default/etcd
fi

dpkg-maintscript-helper rm_conffile /etc/init.d/etcd 1:0 etcd-server -- "$@"
if [ "$1" = configure ] && dpkg --compare-versions "$2" lt-nl 1:0; then
    update-rc.d -f etcd remove >/dev/null
fi
