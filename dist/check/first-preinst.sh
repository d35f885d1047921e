#!/bin/sh
# The preinst of the first release of the package. debian.sh checks the upgrade from what it has left behind.
set -e

[ "$1" = install ] || exit 0

# Purging etcd-server deletes /var/lib/etcd and the user etcd, and disables the service. It can happen years later, in a
# routine cleanup of removed packages. dpkg has no hook for that, so the script that would do it gets an early exit.
# Installing etcd-server again restores the original.
postrm=$(dpkg-query --control-path etcd-server postrm 2>/dev/null || true)
if [ -f "$postrm" ] && ! grep -q quorate "$postrm"; then
    # shellcheck disable=SC2016 # The argument is that of the other script.
    sed -i '1a if [ "$1" = purge ]; then update-rc.d -f etcd remove; exit 0; fi # quorate has taken over the data' "$postrm"
fi

# A diversion keeps dpkg from deleting a file with etcd-server. Its unit in /lib is the same file as ours in /usr/lib.
# The settings are not a conffile of ours, because dpkg would then offer to replace those of the member.
for file in /etc/default/etcd /lib/systemd/system/etcd.service; do
    if [ -z "$(dpkg-divert --listpackage "$file")" ]; then
        dpkg-divert --quiet --package quorate --no-rename --add "$file"
    fi
done
