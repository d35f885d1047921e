# shellcheck shell=bash
# What the cases of the group `remedies` share. Each provokes faults, takes the commands from what our programs print, pastes them
# into a shell, and checks that the fault is gone. The shell has the variables of the runbooks, the clients need TLS and a login, and
# the names of the data directories need quotes.
# shellcheck source=conformance/cases/lib.sh
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

make_certificates 2>/dev/null
PATH=$(dirname "$etcd"):$PATH
export ETCDCTL_CACERT=$PWD/ca.crt ETCDCTL_CERT=$PWD/peer.crt ETCDCTL_KEY=$PWD/peer.key ETCDCTL_COMMAND_TIMEOUT=30s
export ETCDCTL_ENDPOINTS=https://127.0.0.1:2379

# Members.

client_url() { echo "https://127.0.0.1:$(($1 + 1))379"; }
page() { curl --silent --max-time 60 --cacert ca.crt --cert peer.crt --key peer.key "${@:3}" "$(client_url "$1")$2"; }
ctl() { ETCDCTL_ENDPOINTS=$(client_url "$1") etcdctl "${@:2}"; }
data() { echo "member's \$data $1"; }
db() { echo "$(data "$1")/member/snap/db"; }

# The program that `run` starts.
server=$etcd

# run N [FLAG...]: launches a member with a new log.
run() {
    : >"log$1"
    member "$1" "$server" --data-dir "$(data "$1")" --cert-file peer.crt --key-file peer.key --trusted-ca-file ca.crt \
        --client-cert-auth --bcrypt-cost 4 "${@:2}"
}

# found COUNT [FLAG...]: starts a cluster with authentication, in which the key `a` has the value `saved`.
found() {
    local numbers number
    mapfile -t numbers < <(seq "$1")
    cluster_of "${numbers[@]}"
    for number in "${numbers[@]}"; do run "$number" "${@:2}"; done
    up "${numbers[@]}"
    ETCDCTL_ENDPOINTS=$(for number in "${numbers[@]}"; do client_url "$number"; done | paste -sd,)
    add_users 1
    ctl 1 user add peer --no-password
    ctl 1 user grant-role peer root
    ctl 1 auth enable
    ctl 1 put a saved
    serves "${numbers[@]}"
}

# serves N...: waits until these members return the key `a`.
serves() {
    local number
    up "$@"
    for number; do eventually says saved value "$number" a; done
}

# run_empty N [FLAG...]: starts a member that was added, with an empty data directory.
run_empty() {
    rm -rf "$(data "$1")"
    run "$@" --initial-cluster-state existing
    eventually grep -q 'ready to serve client requests' "log$1"
}

# add_standby N [FLAG...]
add_standby() {
    eventually ctl 1 member add "n$1" --learner --peer-urls "$(peer_url "$1")"
    cluster+=,n$1=$(peer_url "$1")
    run_empty "$@" --standby
}

# back_up_to_store: makes a backup in the folder `the store`.
back_up_to_store() {
    launch 9 etcdutl backup follow 'the store'
    eventually says saved etcdutl backup get 'the store' a
    stop 9
}

# overwrite FILE TEXT OTHER: changes each occurrence of the text in place.
overwrite() {
    local offsets offset
    offsets=$(grep -aboF "$2" "$1" | cut -d: -f1)
    [[ -n $offsets ]] || fail "$1 does not have $2"
    for offset in $offsets; do printf %s "$3" | dd of="$1" bs=1 seek="$offset" conv=notrunc status=none; done
}

# alter N: stops a member, and changes the value of its key `a` so that no checksum shows it.
alter() {
    stop "$1"
    etcdutl bbolt surgery unseal "$(db "$1")" --output altered
    overwrite altered saved wrong
    mv altered "$(db "$1")"
}

# raise_alarm TYPE MEMBER-ID
raise_alarm() {
    local token
    # The JSON gateway, which raises the alarm, refuses a certificate with a common name.
    openssl req -x509 -key peer.key -subj /O=nameless -out nameless.crt -CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE
    token=$(post 1 auth/authenticate '{"name":"root","password":"pw"}' --cert nameless.crt | jq -r .token)
    expect "\"alarm\":\"$1\"" post 1 maintenance/alarm "{\"action\":1,\"alarm\":\"$1\",\"memberID\":\"$2\"}" \
        --cert nameless.crt --header "Authorization: $token"
}

# The functions that follow keep what a program has printed in `advice`.

# fails COMMAND...
fails() {
    if advice=$("$@" 2>&1); then fail "$* has not failed: $advice"; fi
}

# logs N TEXT: waits for a line with this text.
logs() {
    eventually grep -qF -- "$2" "log$1"
    advice=$(grep -F -- "$2" "log$1" | jq -r '.[] | strings')
}

# is_refused N [FLAG...]: the member must end by itself.
is_refused() {
    run "$@"
    eventually has_ended "$1"
    logs "$1" '"advice"'
}

# finds TEXT [FLAG...]: whether a finding of the doctor has this text in its summary.
finds() {
    report=$(etcdctl doctor --observe 1s -w json "${@:2}" || true)
    advice=$(jq -er --arg text "$1" 'first(.findings[] | select(.summary | contains($text))).remedy' <<<"$report")
}

# is_cured TEXT: whether the doctor reaches all members, and has no such finding.
is_cured() { ! finds "$1" && jq -e '.passed | index("reachability")' <<<"$report"; }

# Pasting.

# The case's output shows each command, also if a check takes the command's own output.
exec {transcript}>&1

in_shell() {
    [[ -n $1 ]] || fail 'the advice has no command'
    echo "\$ $1" >&"$transcript"
    sh -ec "$1"
}

# command_with TEXT [PLACEHOLDER=VALUE...]: prints the first command between backticks in the advice that has this text. The values are
# those that the program cannot know.
command_with() {
    local command pair
    command=$(grep -o $'`[^`]*`' <<<"$advice" | grep -F -m1 -- "$1") || fail "no command with '$1' in: $advice"
    for pair in "${@:2}"; do command=${command//"${pair%%=*}"/"${pair#*=}"}; done
    if grep -qwE 'DIR|FILE|ID|NAME|PATH|STORE|URL' <<<"$command"; then fail "a placeholder is left in $command"; fi
    echo "${command//\`/}"
}

# follow TEXT [PLACEHOLDER=VALUE...]: pastes that command.
follow() {
    local command
    # A failure quotes the advice, which a check must not take for the command's output.
    command=$(command_with "$@" 2>&"$transcript") || exit
    in_shell "$command"
}

# cures TEXT: the doctor's whole remedy must end the finding.
cures() {
    eventually finds "$1"
    in_shell "$advice"
    eventually is_cured "$1"
}

# follow_addition N [FLAG...]: adds, starts and promotes a member. As in etcd, a cluster refuses these steps for some seconds after a
# member has connected, so they are repeated.
follow_addition() {
    eventually follow 'member add'
    run_empty "$@"
    eventually follow 'member promote'
    serves "$1"
}
