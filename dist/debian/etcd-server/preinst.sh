#!/bin/sh
# Makes dpkg forget the conffiles of Debian's etcd-server, which it would delete at a purge.
set -e

dpkg-maintscript-helper rm_conffile /etc/init.d/etcd 1:0 etcd-server -- "$@"

# dpkg forgets a conffile that is neither in the new package nor on the disk. The next postinst puts the settings back.
if dpkg --compare-versions "$2" lt-nl 1:0 && [ -e /etc/default/etcd ]; then
    mv /etc/default/etcd /etc/default/etcd.dpkg-kept
fi
