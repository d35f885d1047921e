#!/usr/bin/env bash
# One member's data differs.
# Not with etcd: it prints no such advice.
. "$(dirname "$0")/../remedies.sh"
found 3

alter 3
is_refused 3 --feature-gates InitialCorruptCheck=true
# It fails for the member that has ended, and prints the others.
expect "$(client_url 2), " follow 'endpoint hashkv'
eventually follow 'member remove'
follow_addition 3

# The alarm names the last member of the list, and then the first. No step may be sent to it after its removal.
for end in tail head; do
    wrong=$(etcdctl member list | "$end" -n 1 | sed 's/.*, n\(.\),.*/\1/')
    alter "$wrong"
    run "$wrong"
    eventually finds "n$wrong has stopped serving"
    logs "$wrong" "etcdctl member remove $(member_id 1 "$wrong")"
    eventually finds "the data of n$wrong differs"
    raise_alarm CORRUPT "$(field MemberID ctl "$wrong" endpoint status)"
    eventually finds CORRUPT
    while read -r line; do eventually in_shell "$line"; done <<<"$advice"
    eventually has_ended "$wrong"
    run_empty "$wrong"
    eventually finds 'is a learner'
    eventually in_shell "$advice"
    serves 1 2 3
    etcdctl put b written
done
