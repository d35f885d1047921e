#!/usr/bin/env bash
# A database grows quickly, beside a learner of etcd.
# Not with etcd: it prints no such advice.
. "$(dirname "$0")/../remedies.sh"
found 1 --quota-backend-bytes $((200 << 20))
etcdctl auth disable
etcdctl member add n2 --learner --peer-urls "$(peer_url 2)"
cluster_of 1 2
server=$official/etcd
run_empty 2 --quota-backend-bytes $((200 << 20))
filler 1200000 >large
write() { etcdctl put /growing/key <large; }

grows() {
    for _ in {1..10}; do write; done &
    finds 'reaches its quota' && wait $!
}
eventually grows
expect /growing/ in_shell "$advice"

for _ in {1..15}; do write; done
etcdctl compaction --physical "$(field Revision etcdctl get a)"
# Only later commits release the pages.
is_fragmented() { etcdctl put b v && finds 'of n2 is free space'; }
eventually is_fragmented
stop 2
advice=\`$(grep -o 'etcdutl .* DATA-DIR' <<<"$advice")\`
follow defrag DATA-DIR="$(printf %q "$(data 2)")"
run 2 --quota-backend-bytes $((200 << 20))
eventually is_cured 'of n2 is free space'
