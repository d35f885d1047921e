#!/bin/bash
# Stands in for systemctl in a root where systemd does not run. It starts a service as its installed unit says, and waits for the
# notification that Type=notify requires. It restarts no service that ends, and no timer fires.
set -euo pipefail

readonly UNITS=/lib/systemd/system

# setting NAME: prints the values of a setting of `unit`, one on each line.
setting() {
    sed -n "s/%H/$HOSTNAME/; s/%p/${unit%.*}/; s/^$1=//p" "$UNITS/$unit"
}

pidfile() { echo "/run/${unit%.*}.pid"; }
link() { echo "/etc/systemd/system/$(setting WantedBy).wants/$unit"; }

load_environment() {
    local file
    set -a
    eval "$(setting Environment)"
    for file in $(setting EnvironmentFile); do
        # shellcheck source=/dev/null
        if [[ $file != -* || -e ${file#-} ]]; then source "${file#-}"; fi
    done
    set +a
}

start() (
    local words=() options=() user line name
    if [[ $unit == *.timer ]]; then return; fi
    user=$(setting User)
    load_environment
    for name in $(setting LogsDirectory); do install -d -o "$user" "/var/log/$name"; done
    for name in $(setting CacheDirectory); do install -d -o "$user" "/var/cache/$name"; done
    case $(setting Type) in
        notify) options=(--background --notify-await --notify-timeout 300 --output "/var/log/${unit%.*}.log") ;;
        exec) options=(--background --output "/var/log/${unit%.*}.log") ;;
        oneshot) ;;
        *) return 1 ;;
    esac
    while read -r line; do
        eval "words=($line)"
        start-stop-daemon --start --oknodo "${options[@]}" --make-pidfile --pidfile "$(pidfile)" --chuid "$user" \
            --startas "${words[0]}" -- "${words[@]:1}" </dev/null
    done < <(setting ExecStart)
)

stop() {
    start-stop-daemon --stop --oknodo --quiet --retry TERM/300 --pidfile "$(pidfile)" --remove-pidfile
}

enable_unit() {
    local alias
    mkdir -p "$(dirname "$(link)")"
    ln -sf "$UNITS/$unit" "$(link)"
    for alias in $(setting Alias); do ln -sf "$UNITS/$unit" "/etc/systemd/system/$alias"; done
}

while [[ $1 == -* ]]; do shift; done
readonly command=$1
shift
if [[ $command == daemon-reload || $command == show ]]; then exit; fi
for unit; do
    if [[ $unit == -* ]]; then continue; fi
    if [[ $unit != *.* ]]; then unit+=.service; fi
    case $command in
        start) start ;;
        stop) stop ;;
        restart) stop; start ;;
        try-restart) if start-stop-daemon --status --pidfile "$(pidfile)"; then stop; start; fi ;;
        enable | preset) enable_unit ;;
        is-enabled) if [[ -e $(link) ]]; then echo enabled; else echo disabled; exit 1; fi ;;
        is-active) start-stop-daemon --status --pidfile "$(pidfile)" ;;
        *) echo "systemctl.sh: unknown command: $command" >&2; exit 1 ;;
    esac
done
