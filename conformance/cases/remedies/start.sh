#!/usr/bin/env bash
# A start is refused because of the settings or the machine.
# Not with etcd: it prints no such advice.
. "$(dirname "$0")/../remedies.sh"
found 1
cluster_of 2
touch file
echo nonsense >bad.crt

# The flags | the command in the advice | what the operator fills in | what the command prints.
while IFS='|' read -r flags advised value expected; do
    read -ra flags <<<"$flags"
    is_refused 2 "${flags[@]}"
    expect "$expected" follow "$advised" ${value:+"$value"}
    rm -rf "$(data 2)"
done <<END
--listen-peer-urls $(peer_url 1)|ss -lp||(("etcd",pid=
--listen-peer-urls http://192.0.2.1:3380|ip address||127.0.0.1
--data-dir file/data|ls -ld||-rw
--data-dir file/data|findmnt||TARGET
--access-log file/log|ls -ld||-rw
--cert-file bad.crt|openssl|FILE=peer.crt|Issuer
--name other|check-config|FLAGS=--name other --initial-cluster $cluster|couldn't find local name
--auth-token nonsense|check-config|FLAGS=--auth-token nonsense|correct --auth-token
--heartbeat-interval 0|--help||--heartbeat-interval
END

run 2 --data-dir "$(data 1)"
logs 2 'another process uses'
follow fuser
crash 2

stop 1
cluster_of 1 2
is_refused 2 --initial-cluster-state existing
run 1
serves 1
expect '"n1"' follow curl
stop 1

export ETCD_NAME=n1 ETCD_BCRYPT_COST=4
is_refused 1
eval "$(command_with unset)"
run 1
serves 1
stop 1

# The flag | the command that makes its file | the command in the advice.
while IFS='|' read -r flag make advised; do
    in_shell "$make >'a file'"
    is_refused 1 "$flag" 'a file'
    follow "$advised"
    run 1 "$flag" 'a file.pem'
    serves 1
    stop 1
    rm 'a file.pem'
done <<'END'
--cert-file|openssl x509 -in peer.crt -outform DER|x509 -inform
--key-file|openssl pkey -in peer.key -outform DER|pkey
--cert-file|openssl crl2pkcs7 -nocrl -certfile peer.crt -outform DER|pkcs7
--cert-file|openssl crl2pkcs7 -nocrl -certfile peer.crt|pkcs7
--cert-file|iconv -t UTF-16 peer.crt|iconv
END
