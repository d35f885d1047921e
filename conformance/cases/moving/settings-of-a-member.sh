#!/usr/bin/env bash
# The doctor finds a flag that only etcd 3.5 has, wherever the operator keeps it.
# Not with etcd: it has no doctor.
. "$(dirname "$0")/../lib.sh"
check() { "$(dirname "$etcd")/etcdctl" doctor config "$@"; }
# The case may have ids of its own for processes, and /proc has those of the machine.
# shellcheck disable=SC2016 # The inner shell replaces them.
start sh -c 'read -r id _ </proc/self/stat && echo "$id" >id && exec "$0" --enable-v2' "$official/etcd-3.5.37"
read -r own _ </proc/self/stat
printf 'ETCD_NAME=a\nDAEMON_ARGS="--enable-v2"\n' >etcd.env
mkdir etcd.service.d
# shellcheck disable=SC2016 # systemd replaces the variable.
printf '[Service]\nExecStart=/usr/bin/etcd $DAEMON_ARGS\n' >etcd.service
check --unit ./etcd.service
printf '[Service]\nEnvironmentFile=%s\n' "$PWD/etcd.env" >etcd.service.d/override.conf
echo 'spec: {containers: [{name: etcd, command: [etcd, --enable-v2]}]}' >pod.yaml
for source in --env-file=etcd.env --unit=etcd.service --pod=pod.yaml "--pid=$(<id)"; do
    expect enable-v2 check "$source"
    expect 'would not start' check "$source"
done
expect 'not the server' check --pid="$own"
expect 'give only one' check --pod=pod.yaml --env-file=etcd.env
