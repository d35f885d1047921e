#!/bin/sh
# Creates the user, the data folder and the settings if they are missing, and starts the new server.
set -e

if ! getent passwd etcd >/dev/null; then
    adduser --quiet --system --group --no-create-home --home /var/lib/etcd etcd
fi
if [ ! -e /var/lib/etcd ]; then
    install -d -m 700 -o etcd -g "$(id -g etcd)" /var/lib/etcd
fi
# The transitional etcd-server has moved the settings aside, and is configured only after the start below.
if [ -e /etc/default/etcd.dpkg-kept ]; then
    mv /etc/default/etcd.dpkg-kept /etc/default/etcd
fi
# The settings are not a conffile, because dpkg would then offer to replace those of a member from etcd-server.
if [ "$1" = configure ] && [ -z "$2" ] && [ ! -e /etc/default/etcd ]; then
    install -D -m 644 /usr/share/quorate/etcd.default /etc/default/etcd
fi

if [ "$(dpkg-divert --listpackage /lib/systemd/system/etcd.service)" = quorate ]; then
    dpkg-divert --quiet --package quorate --no-rename --remove /lib/systemd/system/etcd.service
fi

# Purging Debian's etcd-server deletes /var/lib/etcd, the settings and the user etcd. It can happen years after its
# removal, in a routine cleanup. Only an upgrade to our transitional etcd-server replaces the script that does it.
is_safe=true
version=$(dpkg-query --show --showformat '${Version}' etcd-server 2>/dev/null || true)
if dpkg --compare-versions "$version" lt-nl 1:0; then
    is_safe=false
fi

# Older releases of etcd-server mask the unit when they are removed. What the administrator has masked or disabled stays so.
deb-systemd-helper unmask etcd.service >/dev/null || true
if deb-systemd-helper --quiet was-enabled etcd.service; then
    deb-systemd-helper enable etcd.service >/dev/null || true
else
    deb-systemd-helper update-state etcd.service >/dev/null || true
fi

# During an upgrade, the old server keeps serving until this restart.
if [ -d /run/systemd/system ]; then
    systemctl --system daemon-reload || true
    # After the failure below, each run of apt repeats this script, and must not interrupt the member.
    if $is_safe; then action=restart; else action=start; fi
    deb-systemd-invoke "$action" etcd.service ||
        echo 'quorate: etcd.service is not ready. For the reason, run: journalctl -u etcd' >&2
    # The administrator enables the backup, since it needs a store.
    deb-systemd-invoke try-restart etcd-backup.service || true
fi

if ! $is_safe; then
    cat >&2 <<END
quorate: The installation is not complete. Do NOT purge Debian's etcd-server: that would delete /var/lib/etcd.
quorate: Replace it by the transitional package of quorate's release, which keeps data and settings:
quorate:     apt install ./etcd-server_*_all.deb
END
    exit 1
fi
