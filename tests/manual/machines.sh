#!/bin/bash
# The machines of the manual. Each has a network namespace, and this machine's root below an overlay in memory, so that no
# command of a page can change a real file. src/machines.rs calls this, in namespaces that end with the test.
#
#   machines.sh connect NAME=ADDRESS...   makes the network
#   machines.sh create NAME PROGRAM...    gives a machine a new disk with these programs; one that runs is killed first
#   machines.sh programs NAME PROGRAM...  replaces these programs of a machine; processes keep the old ones
#   machines.sh move NAME ADDRESS         gives a machine another address
#   machines.sh install NAME              does what installing the Debian package does
#   machines.sh put NAME MODE FROM TO     copies a file to a machine
#   machines.sh crash NAME                kills all processes of a machine
#   machines.sh run NAME SECONDS SCRIPT   runs a script as a user who needs sudo, and stops at the first command that fails
set -euo pipefail

here=$(dirname "$0")
readonly here
readonly repository=$here/../..
readonly MACHINES=/run/machines
# The home folders of all machines, by name and by address. Each machine sees them, for the stand-in of scp.
readonly HOMES=/run/homes
readonly USER_ID=65534
readonly SEARCHED=/opt/stand-ins:/usr/sbin:/usr/bin:/sbin:/bin:/usr/local/bin

connect() {
    local machine name address
    mount -t tmpfs none /run
    ip link add switch up type bridge
    for machine; do
        name=${machine%=*}
        address=${machine#*=}
        ip netns add "$name"
        ip link add "to-$name" up master switch type veth peer name eth0 netns "$name"
        ip -netns "$name" address add "$address/24" dev eth0
        ip -netns "$name" link set eth0 up
        ip -netns "$name" link set lo up
        mkdir -p "$MACHINES/$name" "$HOMES/$name"
        ln -s "$name" "$HOMES/$address"
    done
}

# move NAME ADDRESS
move() {
    ip -netns "$1" address flush dev eth0
    ip -netns "$1" address add "$2/24" dev eth0
    ln -s "$1" "$HOMES/$2"
}

# as_root NAME COMMAND...
as_root() {
    ip netns exec "$1" chroot "$MACHINES/$1/root" env --ignore-environment PATH="$SEARCHED" HOSTNAME="$1" "${@:2}"
}

# put NAME MODE SOURCE TARGET
put() {
    as_root "$1" install -D -m "$2" /dev/stdin "$4" < <(cat "$3")
}

programs() {
    local file target
    for file in "${@:2}"; do
        target=$MACHINES/$1/root/usr/bin/${file##*/}
        if ! mountpoint --quiet "$target"; then put "$1" 755 /dev/null "/usr/bin/${file##*/}"; fi
        mount --bind -o ro "$file" "$target"
    done
}

create() {
    local name=$1 disk=$MACHINES/$1 root=$MACHINES/$1/root file
    if mountpoint --quiet "$disk"; then
        crash "$name"
        umount --lazy "$disk"
    fi
    mount -t tmpfs none "$disk"
    mkdir "$disk/changes" "$disk/overlay" "$root"
    mount -t overlay none -o "lowerdir=/,upperdir=$disk/changes,workdir=$disk/overlay" "$root"
    mount -t proc none "$root/proc"
    mount -t tmpfs -o mode=755 none "$root/run"
    mount --bind /dev "$root/dev"
    mount --bind --mkdir "$HOMES" "$root$HOMES"
    as_root "$name" rm -rf /etc/etcd /usr/local/bin/etcd-backup /var/lib/etcd /var/log/etcd /var/log/etcd.log "$HOMES/$name"
    install -d -o "$USER_ID" "$HOMES/$name"
    cp -r "$repository/contrib" "$HOMES/$name"
    # The stand-in of scp finds the settings there.
    install -d "$HOMES/$name/.etc-default"
    mount --bind "$HOMES/$name/.etc-default" "$root/etc/default"

    programs "$@"
    for file in "$here"/stand-ins/*.sh; do
        put "$name" 755 "$file" "/opt/stand-ins/$(basename "$file" .sh)"
    done
    put "$name" 755 "$repository/dist/check/systemctl.sh" /opt/stand-ins/systemctl-and-wait
    put "$name" 4755 "$(command -v setpriv)" /opt/stand-ins/setpriv-as-root
}

install_package() {
    local debian=$repository/dist/debian unit
    for unit in "$repository"/contrib/systemd/*.{service,timer}; do
        put "$1" 644 "$unit" "/lib/systemd/system/${unit##*/}"
    done
    put "$1" 644 "$debian/etcd.default" /usr/share/quorate/etcd.default
    as_root "$1" DPKG_MAINTSCRIPT_PACKAGE=quorate sh -c "$(<"$debian/postinst.sh")" postinst configure
    # Only under systemd does postinst do this itself.
    as_root "$1" systemctl start etcd
}

crash() {
    ip netns pids "$1" | xargs --no-run-if-empty kill -KILL
    while [[ -n $(ip netns pids "$1") ]]; do sleep 0.1; done
}

run() {
    as_root "$1" env --chdir "$HOMES/$1" HOME="$HOMES/$1" timeout --verbose --kill-after 5 "$2" \
        setpriv --reuid "$USER_ID" --regid "$USER_ID" --clear-groups bash -euo pipefail -c "$3" 2>&1
}

case $1 in
    connect | move | create | programs | put | crash | run) "$@" ;;
    install) install_package "$2" ;;
    *) echo "machines.sh: unknown command: $1" >&2; exit 2 ;;
esac
