#!/bin/bash
# The life of the package on a machine that has run Debian's etcd. The argument names a list of cases, and each case
# continues where the one before has stopped.
# It installs and purges packages, so `cargo xtask dist --check deb` runs it in a root of its own.
# shellcheck disable=SC2317 # The loop at the end calls the cases by their names.
set -u
[[ $0 == /check.sh && -f /quorate.deb ]] || { echo 'run: cargo xtask dist --check deb' >&2; exit 2; }
export DEBIAN_FRONTEND=noninteractive ETCDCTL_DIAL_TIMEOUT=60s ETCDCTL_COMMAND_TIMEOUT=60s

# Not the default port, so the server answers only while it has the administrator's settings.
readonly URL=http://127.0.0.1:12379

ctl() { etcdctl --endpoints "$URL" "$@"; }
server_pid() { busybox pidof etcd; }

serves_old_data() {
    [[ $(ctl get old --print-value-only) == 'from Debian' ]]
    [[ $(stat -c %U "/proc/$(server_pid)") == etcd ]]
    cmp /etc/default/etcd /settings
    systemctl is-enabled etcd.service
}

# Puts keys until /writing is removed, and lists those that the server has acknowledged.
write_keys() {
    set +x
    local number=0
    while [[ -e /writing ]]; do
        number=$((number + 1))
        if /debian-etcdctl --endpoints "$URL" put "$1/$number" value &>/dev/null; then echo "$1/$number"; fi
    done >>/acknowledged
}

await_writes() {
    local goal=$(($(wc -l </acknowledged) + 10)) deadline=$((SECONDS + 300))
    until (($(wc -l </acknowledged) >= goal)); do
        ((SECONDS < deadline))
        sleep 0.1
    done
}

# Installs packages while a client writes. The new server must run afterwards, and have every acknowledged key.
install_while_writing() {
    touch /writing /acknowledged
    write_keys "$1" &
    await_writes
    apt-get install --yes "$@"
    [[ /proc/$(server_pid)/exe -ef /usr/bin/etcd ]]
    await_writes
    rm /writing
    wait
    ctl get --prefix / --keys-only | sort >/stored
    [[ -z $(sort /acknowledged | comm -23 - /stored) ]]
    serves_old_data
}

debians_etcd_stores_data() {
    printf '%s\n' ETCD_{LISTEN,ADVERTISE}_CLIENT_URLS=$URL 'DAEMON_ARGS="--snapshot-count 8"' >>/etc/default/etcd
    cp /etc/default/etcd /settings
    cp /usr/bin/etcdctl /debian-etcdctl
    systemctl restart etcd.service
    ctl put old 'from Debian'
}

# The package has neither diverted a file nor changed the script of another.
follows_policy() {
    [[ $(dpkg-query --show --showformat '${db:Status-Status}' quorate) == installed ]]
    [[ -z $(dpkg-divert --list quorate) && -z $(dpkg --verify quorate etcd-server) ]]
    dpkg-deb --info /etcd-server.deb postrm | cmp - "$(dpkg-query --control-path etcd-server postrm)"
    [[ -z $(find /etc/default /etc/init.d /etc/rc?.d -name '*etcd*' ! -path /etc/default/etcd) ]]
}

packages_replace_it_during_writes() {
    install_while_writing /quorate.deb /etcd-server.deb
    etcd --version | grep quorate
    follows_policy
    dpkg-deb --fsys-tarfile /quorate.deb | tar --extract --to-stdout ./usr/share/doc/quorate/NOTICE | grep 'The etcd Authors'
}

purging_etcd_server_keeps_data_and_settings() {
    # A user without processes could be deleted.
    systemctl stop etcd.service
    dpkg --purge etcd-server etcd-client
    systemctl start etcd.service
    serves_old_data
    [[ -z $(dpkg --verify quorate) ]]
}

package_alone_serves_but_asks_for_the_transitional_one() {
    # Unlike apt, dpkg removes the old package after it has unpacked the new one.
    dpkg --install /quorate.deb &>/advice && return 1
    grep -F 'etcd-server_*_all.deb' /advice
    serves_old_data
    local pid
    pid=$(server_pid)
    dpkg --configure --pending && return 1
    [[ $(server_pid) == "$pid" ]]
}

packages_take_over_from_removed_etcd_server() {
    apt-get remove --yes etcd-server
    apt-get install --yes /quorate.deb /etcd-server.deb
    serves_old_data
    follows_policy
}

transitional_package_completes_the_move() {
    apt-get install --yes /etcd-server.deb
    serves_old_data
    follows_policy
}

man_pages_and_completions_are_installed() {
    zgrep -F 'listen\-client\-urls' /usr/share/man/man1/etcd.1.gz
    zgrep -F 'etcdctl lease grant' /usr/share/man/man1/etcdctl.1.gz
    zgrep -F 'bump\-revision' /usr/share/man/man1/etcdutl.1.gz
    ls /usr/share/{bash-completion/completions/,zsh/vendor-completions/_}etcd{,ctl,utl}
    ls /usr/share/fish/vendor_completions.d/etcd{,ctl,utl}.fish
    # shellcheck source=/dev/null
    source /usr/share/bash-completion/completions/etcd
    COMP_WORDS=(etcd --data-d)
    COMP_CWORD=1 _etcd
    [[ ${COMPREPLY[*]} == --data-dir ]]
}

upgrade_during_writes_loses_nothing() {
    dpkg-deb --raw-extract /quorate.deb /next
    sed -i 's/^Version: .*/&+next/' /next/DEBIAN/control
    dpkg-deb -Znone --build /next /next.deb
    install_while_writing /next.deb
}

removal_stops_the_server_and_can_be_undone() {
    dpkg --remove quorate
    [[ -z $(server_pid) ]]
    dpkg --install /next.deb
    serves_old_data
}

purge_keeps_only_the_data() {
    dpkg --purge quorate
    [[ -s /var/lib/etcd/default/member/snap/db && ! -e /etc/default/etcd ]]
    [[ -z $(dpkg-divert --list quorate) && -z $(find /etc/systemd -name 'etcd*') ]]
}

first_installation_starts_a_member() {
    rm -r /var/lib/etcd
    userdel etcd
    dpkg --install /quorate.deb
    etcdctl put new value
    [[ $(stat -c '%U %a' /var/lib/etcd) == 'etcd 700' && -s /etc/default/etcd ]]
    systemctl is-enabled etcd.service
    [[ -s /usr/share/quorate/production.env && $(systemctl is-enabled etcd-backup.service) == disabled ]]
}

mountpoint -q /proc || busybox mount -t proc proc /proc
busybox ip link set lo up
echo '127.0.0.1 localhost' >/etc/hosts
# Maintainer scripts take this folder as the sign that systemd runs.
mkdir -p /run/systemd/system

case ${1:-} in
    from_debian)
        cases=(packages_replace_it_during_writes purging_etcd_server_keeps_data_and_settings
            man_pages_and_completions_are_installed upgrade_during_writes_loses_nothing
            removal_stops_the_server_and_can_be_undone purge_keeps_only_the_data first_installation_starts_a_member)
        ;;
    in_two_steps)
        cases=(package_alone_serves_but_asks_for_the_transitional_one transitional_package_completes_the_move
            purging_etcd_server_keeps_data_and_settings)
        ;;
    from_removed_debian)
        cases=(packages_take_over_from_removed_etcd_server purging_etcd_server_keeps_data_and_settings)
        ;;
    *) echo "no such history: ${1:-}" >&2; exit 2 ;;
esac

passed=0
for case in debians_etcd_stores_data "${cases[@]}"; do
    # In a condition, bash would continue after an error inside the case.
    (set -ex; "$case") &>"/var/log/$case.log"
    status=$?
    if ((status != 0)); then
        tail -n 25 /var/log/etcd.log "/var/log/$case.log"
        printf 'FAIL %s: exit %d\n%d passed, 1 failed\n' "$case" "$status" "$passed"
        exit 1
    fi
    echo "ok $case"
    passed=$((passed + 1))
done
echo "$passed passed, 0 failed"
