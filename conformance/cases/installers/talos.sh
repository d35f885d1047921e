#!/usr/bin/env bash
# Talos gives HTTP its own port, and allows only TLS 1.3. A wiped node removes its former member, and returns as a learner. Upgrades
# take turns under a lock, and a node that leaves gives up leadership first.
. "$(dirname "$0")/../lib.sh"
use_tls

service() {
    member "$1" "$etcd" "${tls_flags[@]}" --{,peer-}auto-tls=false --tls-min-version=TLS1.3 --initial-cluster-state="$2" \
        --listen-client-http-urls="https://127.0.0.1:$(($1 + 1))383" --listen-metrics-urls="$(metrics_url "$1")" \
        --feature-gates=InitialCorruptCheck=true --feature-gates=CompactHashCheck=true --watch-progress-notify-interval=5s
}

leads() { says $'\netcd_server_is_leader 1' curl --silent "$(metrics_url "$1")/metrics"; }
leads_after_a_move() { leads 2 || { our_ctl 1,2,3 move-leader "$(member_id 1 2)" && leads 2; }; }

cluster_of 1 2 3
for number in 1 2 3; do service "$number" new; done
serving 1 2 3
ctl 1 put a 1
# A node learns its member's ID from the header of the alarm list.
expect "\"member_id\":$(field MemberID ctl 3 endpoint status)" our_ctl 3 alarm list --write-out json

# The wiped node is interrupted after the addition, and then recognizes its learner by the empty name.
crash 3
rm -r data3
serving 1 2
remove_member 1,2 3 1
add_learner 1,2 3
eventually says 'Peer URLs already exists' our_ctl 1,2 member add n3 --learner --peer-urls "$(peer_url 3)"
expect "unstarted, , $(peer_url 3), , true" our_ctl 1,2 member list
service 3 existing
promote 2 3
serving 3
# A node that has not recorded its promotion asks again.
rejects 'can only promote a learner member' our_ctl 1 member promote "$(member_id 1 3)"

our_ctl 3 lock /upgrade true
our_ctl 3 defrag
our_ctl 3 snapshot save backup.db
our_utl snapshot status backup.db

eventually leads_after_a_move
our_ctl 2 move-leader "$(member_id 1 1)"
remove_member 2 2 1
equal "$(value 3 a)" 1

# Without a quorum, a node reads its state from any member's own list.
crash 3
expect "started, n3, $(peer_url 3), $(client_url 3), false" our_ctl 1 member list --consistency s
