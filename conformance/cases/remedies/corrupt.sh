#!/usr/bin/env bash
# One member's data differs.
# Not with etcd: it prints no such advice.
. "$(dirname "$0")/../remedies.sh"
found 3
# The JSON gateway, which raises the alarm, refuses a certificate with a common name.
openssl req -x509 -key peer.key -subj /O=nameless -out nameless.crt -CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE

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
    up "$wrong"
    eventually finds "the data of n$wrong differs"
    token=$(post 1 auth/authenticate '{"name":"root","password":"pw"}' --cert nameless.crt | jq -r .token)
    expect CORRUPT post 1 maintenance/alarm "{\"action\":1,\"alarm\":2,\"memberID\":\"$(field MemberID ctl "$wrong" endpoint status)\"}" \
        --cert nameless.crt --header "Authorization: $token"
    eventually finds CORRUPT
    while read -r line; do eventually in_shell "$line"; done <<<"$advice"
    eventually has_ended "$wrong"
    run_empty "$wrong"
    eventually finds 'is a learner'
    eventually in_shell "$advice"
    serves 1 2 3
    etcdctl put b written
done
