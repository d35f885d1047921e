#!/usr/bin/env bash
# A full database, in a cluster with a standby.
# Not with etcd: it prints no such advice.
. "$(dirname "$0")/../remedies.sh"
quota=--quota-backend-bytes=$((8 << 20))
found 3 "$quota"
add_standby 4 "$quota"
filler 400000 >large

# fill FORMAT: writes until the alarm is raised. The format makes a key of a number.
fill() {
    local number=0
    until says NOSPACE etcdctl alarm list; do etcdctl put "${1//%d/$((number += 1))}" <large || true; done
    eventually finds NOSPACE
}

is_writable() {
    for _ in 1 2 3; do etcdctl put key <large; done
    expect_no NOSPACE etcdctl alarm list
    eventually is_cured 'of its quota'
}

# Other commands lead to the doctor. Its remedy is taken from the text that a terminal shows.
fill key
fails etcdctl migrate plan
expect NOSPACE follow doctor
fails etcdctl migrate shadow --peer-url "$(peer_url 5)" --max-learners 2
expect NOSPACE follow doctor
ETCDCTL_ENDPOINTS=$(client_url 4) fails etcdctl standby move --yes --allow-fewer --wait 1s
expect NOSPACE follow doctor
fails script --quiet --return --command 'etcdctl put key v --debug' /dev/null
fails follow doctor
in_shell "$(sed -n '/^CRITICAL alarms/,/^$/ { /^    /p }' <<<"$advice")"
is_writable

# The operator deletes keys between the report and its remedy, and logs in with a password.
fill /a/%d
etcdctl del --prefix /a/
ETCDCTL_USER=root:pw in_shell "$advice"
is_writable

# The operator has used flags, and the shell has no variables.
fill key
(
    unset "${!ETCDCTL_@}"
    eventually finds NOSPACE --endpoints "$(client_url 2)" --cacert ca.crt --cert peer.crt --key peer.key
    in_shell "$advice"
)
is_writable
