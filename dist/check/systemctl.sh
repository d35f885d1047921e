#!/bin/bash
# Stands in for systemctl in the root of debian.sh, where systemd does not run. It starts etcd as the installed unit says,
# and waits for the notification that Type=notify requires.
set -euo pipefail

readonly PIDFILE=/run/etcd.pid
readonly UNIT=/lib/systemd/system/etcd.service
readonly WANTS=/etc/systemd/system/multi-user.target.wants

setting() {
    sed -n "s/%H/$HOSTNAME/; s/%p/etcd/; s/^$1=-\?//p" "$UNIT"
}

start() {
    local words=()
    [[ $(setting Type) == notify ]]
    set -a
    eval "$(setting Environment)"
    # shellcheck source=/dev/null
    source "$(setting EnvironmentFile)"
    eval "words=($(setting ExecStart))"
    start-stop-daemon --start --oknodo --background --notify-await --notify-timeout 300 --output /var/log/etcd.log \
        --make-pidfile --pidfile "$PIDFILE" --chuid "$(setting User)" --startas "${words[0]}" -- "${words[@]:1}"
}

stop() {
    start-stop-daemon --stop --oknodo --quiet --retry TERM/300 --pidfile "$PIDFILE" --remove-pidfile
}

while [[ $1 == -* ]]; do shift; done
case $1 in
    start) start ;;
    stop) stop ;;
    restart) stop; start ;;
    preset) mkdir -p "$WANTS"; ln -sf "$UNIT" "$WANTS"; ln -sf "$UNIT" /etc/systemd/system/etcd2.service ;;
    is-enabled) if [[ -e $WANTS/etcd.service ]]; then echo enabled; else echo disabled; exit 1; fi ;;
    is-active) start-stop-daemon --status --pidfile "$PIDFILE" ;;
    daemon-reload | show) ;;
    *) echo "systemctl.sh: unknown command: $*" >&2; exit 1 ;;
esac
