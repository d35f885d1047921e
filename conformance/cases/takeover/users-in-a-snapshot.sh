#!/usr/bin/env bash
# A backup is taken where authentication is on, and restored for the other server: users, roles and permissions come with it, both ways.
. "$(dirname "$0")/../lib.sh"
start "$official/etcd"
add_users 1
ctl 1 put /other 1
ctl 1 auth enable

turn=0
for server in "$etcd" "$official/etcd"; do
    turn=$((turn + 1))
    ctl 1 --user root:pw snapshot save "backup$turn"
    stop 1
    rm -rf default.etcd
    "$official/etcdutl" snapshot restore "backup$turn" --data-dir default.etcd
    start "$server"
    expect 'user name is empty' ctl 1 get /other
    expect 'authentication failed' ctl 1 --user app:wrong get /app/
    expect 'permission denied' ctl 1 --user app:pw get /other
    ctl 1 --user app:pw put "/app/$turn" 1
    ctl 1 --user root:pw user add "later$turn:pw"
done
equal "$(ctl 1 --user root:pw user list | tr '\n' ' ')" 'app later1 later2 root '
equal "$(ctl 1 --user app:pw get /app/ --prefix --keys-only | tr -d '\n')" /app/1/app/2
