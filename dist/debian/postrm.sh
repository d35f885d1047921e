#!/bin/sh
# Cleans up after a removal. The data and the user who owns it always stay.
set -e

case $1 in
    remove | abort-install)
        # See preinst.
        if [ "$(dpkg-divert --listpackage /lib/systemd/system/etcd.service)" = quorate ]; then
            dpkg-divert --quiet --package quorate --no-rename --remove /lib/systemd/system/etcd.service
        fi
        if [ -d /run/systemd/system ]; then
            systemctl --system daemon-reload || true
        fi
        ;;
    purge)
        # The settings and the service may belong to Debian's etcd-server again.
        if ! dpkg-query --search /etc/default/etcd >/dev/null 2>&1; then
            rm -f /etc/default/etcd
            deb-systemd-helper purge etcd.service >/dev/null || true
        fi
        echo 'quorate: keeping the data in /var/lib/etcd'
        ;;
esac
