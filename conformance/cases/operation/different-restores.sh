#!/usr/bin/env bash
# A member that was restored from another snapshot, or not at all, stays out of the cluster.
# Not with etcd: its members would serve together.
. "$(dirname "$0")/../lib.sh"
rejection='rejected a member that began with different data'
back_up "$etcd"
mv backup.db earlier.db
member 1 "$etcd"
up 1
ctl 1 put a later
ctl 1 snapshot save backup.db
stop 1

# The former cluster's WAL would apply the puts a second time.
mv data1/member/wal former-wal
rm -r data1
"$official/etcdutl" snapshot restore backup.db --name n1 --data-dir data1 --initial-cluster "$cluster" \
    --initial-advertise-peer-urls "$(peer_url 1)"
refuses 'the WAL has the writes of the former cluster' "$etcd" --name n1 --data-dir data1 --wal-dir former-wal

cluster_of 1 2 3
for number in 1 2; do
    restore "$number"
    member "$number" "$etcd"
done
up 1 2
ctl 1 put b written
# They must remember their origin.
stop 1 2
for number in 1 2; do member "$number" "$etcd"; done
up 1 2

stays_out() {
    rm -f log3
    member 3 "$etcd" --initial-cluster-token restored
    eventually grep -qF "$rejection" log3
    expect_no '"health":"true"' page 3 /health --max-time 1
    crash 3
}
mv backup.db later.db
cp earlier.db backup.db
restore 3
stays_out
rm -r data3
stays_out
grep -qF 'this member is not restored.' log3

cp later.db backup.db
restore 3
member 3 "$etcd"
up 3
equal "$(value 3 a)" later
eventually all_agree 1 2 3

# A second restore reuses the token, and misses a member, whose log is longer and has a later term.
stop 1 2 3
cp earlier.db backup.db
for number in 1 2; do
    restore "$number"
    member "$number" "$etcd"
done
up 1 2
ctl 1 put c acknowledged
stays_out
equal "$(value 1 a) $(value 2 c)" 'saved acknowledged'
