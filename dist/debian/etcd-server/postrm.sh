#!/bin/sh
# Undoes what preinst has done, if the installation fails. A purge deletes no data and no settings.
set -e

dpkg-maintscript-helper rm_conffile /etc/init.d/etcd 1:0 etcd-server -- "$@"

case $1 in
    abort-install | abort-upgrade)
        if [ -e /etc/default/etcd.dpkg-kept ]; then
            mv /etc/default/etcd.dpkg-kept /etc/default/etcd
        fi
        ;;
esac
