#!/bin/sh
# Protects the unit while dpkg removes Debian's etcd-server, whose unit in /lib is the same file as ours in /usr/lib.
# This is Debian's remedy for such files (DEP 17, M8). postinst ends the diversion.
set -e

if [ "$1" = install ] && [ -z "$(dpkg-divert --listpackage /lib/systemd/system/etcd.service)" ]; then
    dpkg-divert --quiet --package quorate --no-rename --add /lib/systemd/system/etcd.service
fi
