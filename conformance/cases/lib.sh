# shellcheck shell=bash
# What the cases share. A case gets the server under test as its first argument, and the folder of etcd's own programs as its
# second. It runs in an empty folder, and fails at the first command that fails.
#
# Members have numbers. Member 1 listens on etcd's default ports, member 2 on 3379 and 3380, and so on. Member N logs to logN.
set -Eeu
# shellcheck disable=SC2034 # The cases use it.
etcd=$(realpath "$1")
official=$(realpath "$2")
folder=$(mktemp -d)
cd "$folder"

# How many seconds a case waits for a condition. No case passes or fails by being quick.
patience=120
declare -A pids
cluster=
scheme=http
curl_options=()

clean_up() {
    local job
    for job in $(jobs -p); do kill -KILL "$job" 2>/dev/null || true; done
    wait 2>/dev/null
    cd /
    rm -rf "$folder" 2>/dev/null || true
}
trap clean_up EXIT
trap 'fail "$BASH_COMMAND has failed"' ERR

# fail WHY: ends the case, and shows its line and the members' last errors.
fail() {
    grep -shE '"level":"(error|panic|fatal)"' log? | tail -n 3 | cut -c 1-400 >&2
    echo "line ${BASH_LINENO[-2]}: $*" >&2
    exit 1
}

# Checks.

# says TEXT COMMAND...: whether the output of the command, which may fail, contains the text. It keeps the output in `said`.
says() {
    local text=$1
    shift
    said=$("$@" 2>&1 || true)
    [[ $said == *"$text"* ]]
}

# expect TEXT COMMAND...: the output must contain the text.
expect() {
    says "$@" || fail "expected '$1' from ${*:2}, but got: ${said:0:1000}"
}

# expect_no TEXT COMMAND...: the output must not contain the text.
expect_no() {
    if says "$@"; then fail "did not expect '$1' from ${*:2}, but got: ${said:0:1000}"; fi
}

# equal GOT WANTED
equal() {
    [[ $1 == "$2" ]] || fail "expected '$2', but got '$1'"
}

# rejects TEXT COMMAND...: the command must fail, and its output must contain the text.
rejects() {
    if said=$("${@:2}" 2>&1); then fail "${*:2} has ended with 0: ${said:0:1000}"; fi
    [[ $said == *"$1"* ]] || fail "expected '$1' from ${*:2}, but got: ${said:0:1000}"
}

# eventually COMMAND...: repeats the command until it succeeds.
eventually() {
    local end=$((SECONDS + patience))
    until "$@"; do
        ((SECONDS < end)) || fail "waited in vain for: $*"
        sleep 0.1
    done
}

# Clients.

client_url() { echo "$scheme://127.0.0.1:$(($1 + 1))379"; }
peer_url() { echo "$scheme://127.0.0.1:$(($1 + 1))380"; }
metrics_url() { echo "http://127.0.0.1:$(($1 + 1))381"; }

# client_urls N,M,...: prints the client URLs of these members, with commas between them.
client_urls() {
    local number urls=
    for number in ${1//,/ }; do urls+=${urls:+,}$(client_url "$number"); done
    echo "$urls"
}

# ctl N ARGUMENT...: runs etcd's etcdctl against a member, or against several, such as 1,2.
ctl() {
    "$official/etcdctl" --endpoints "$(client_urls "$1")" --dial-timeout 30s --command-timeout 60s "${@:2}"
}

# value N KEY
value() { ctl "$1" get "$2" --print-value-only; }

# field NAME COMMAND...: prints a field of the output of a call of `ctl`.
field() {
    "${@:2}" --write-out fields | sed -n "s/^\"$1\" : //p" | head -n 1
}

# page N PATH [OPTION...]: prints a page of a member's client port. The options are curl's.
page() { curl --silent --max-time 60 "${curl_options[@]}" "${@:3}" "$(client_url "$1")$2"; }

# post N PATH JSON [OPTION...]: calls the JSON gateway.
post() { page "$1" "/v3/$2" --data "$3" "${@:4}"; }

# status URL: prints the HTTP status of a page, or 000 if there is no answer.
status() { curl --silent --max-time 60 --output /dev/null --write-out '%{http_code}' "$1" || true; }

# our_ctl N ARGUMENT...: runs the etcdctl beside the server under test against a member, or against several.
our_ctl() {
    "$(dirname "$etcd")/etcdctl" --endpoints "$(client_urls "$1")" --dial-timeout 30s --command-timeout 60s "${@:2}"
}

# our_utl ARGUMENT...: runs the etcdutl beside the server under test.
our_utl() { "$(dirname "$etcd")/etcdutl" "$@"; }

# metric N NAME: prints the sum of a metric's series.
metric() {
    page "$1" /metrics | awk -v name="$2" '$1 == name || index($1, name "{") == 1 { sum += $NF } END { printf "%d\n", sum }'
}

# member_id N M: prints the id of member M, as member N knows it.
member_id() { ctl "$1" member list | grep -F "$(peer_url "$2")" | cut -d, -f1; }

# grant N TTL: prints the id of a new lease.
grant() { ctl "$1" lease grant "$2" | cut -d' ' -f2; }

# add_users N: adds root, and the user app with rights below /app/. Both have the password pw.
add_users() {
    local name
    for name in root app; do
        ctl "$1" user add "$name:pw"
        ctl "$1" role add "$name"
        ctl "$1" user grant-role "$name" "$name"
    done
    ctl "$1" role grant-permission app readwrite /app/ --prefix
}

# Members.

is_ours() { [[ ! $etcd -ef $official/etcd ]]; }

# launch N PROGRAM [FLAG...]: starts a server with only these flags.
launch() {
    "${@:2}" >>"log$1" 2>&1 &
    pids[$1]=$!
}

# start PROGRAM [FLAG...]: launches member 1, and waits until it is healthy.
start() {
    launch 1 "$@"
    up 1
}

# cluster_of N...: sets the initial cluster of the members that start from now on.
cluster_of() {
    local number
    cluster=
    for number; do cluster+=${cluster:+,}n$number=$(peer_url "$number"); done
}

# member N PROGRAM [FLAG...]: launches a member of that cluster, with the name nN and the directory dataN.
member() {
    launch "$1" "$2" --name "n$1" --data-dir "data$1" --initial-cluster "$cluster" \
        --listen-client-urls "$(client_url "$1")" --advertise-client-urls "$(client_url "$1")" \
        --listen-peer-urls "$(peer_url "$1")" --initial-advertise-peer-urls "$(peer_url "$1")" "${@:3}"
}

is_running() { kill -0 "${pids[$1]}" 2>/dev/null; }
has_ended() { ! is_running "$1"; }

is_healthy() {
    is_running "$1" || fail "member $1 has ended"
    says '"health":"true"' page "$1" '/health?exclude=NOSPACE' --max-time 10
}

# up N...: waits until these members are healthy.
up() {
    local number
    for number; do eventually is_healthy "$number"; done
}

is_serving() {
    is_running "$1" || fail "member $1 has ended"
    says 'is healthy' our_ctl "$1" endpoint health --dial-timeout 2s --command-timeout 5s
}

# serving N...: waits until these members answer a linearizable read. Unlike `up`, it needs no HTTP on the client port.
serving() {
    local number
    for number; do eventually is_serving "$number"; done
}

# add_learner N M: adds member M as a learner through member N. A cluster refuses changes just after a member has connected.
add_learner() { eventually our_ctl "$1" member add "n$2" --learner --peer-urls "$(peer_url "$2")"; }

# promote N M: promotes member M through member N, as soon as it has caught up.
promote() { eventually our_ctl "$1" member promote "$(member_id "$1" "$2")"; }

is_removed() {
    our_ctl "$1" member remove "$3" || true
    ! says "$3" ctl "$2" member list && [[ $said == *started* ]]
}

# remove_member N M WITNESS: removes member M through member N. A member that removes itself may stop before it responds, so the
# list of the witness decides.
remove_member() { eventually is_removed "$1" "$3" "$(member_id "$3" "$2")"; }

# end_with SIGNAL N...: sends the signal to these members, and waits until they have ended.
end_with() {
    local number
    for number in "${@:2}"; do
        kill -s "$1" "${pids[$number]}"
        eventually has_ended "$number"
        wait "${pids[$number]}" || true
    done 2>/dev/null
}

stop() { end_with TERM "$@"; }
crash() { end_with KILL "$@"; }

# refuses TEXT PROGRAM [FLAG...]: the server must end by itself with an error, and log the text.
refuses() {
    rm -f log1
    launch 1 "${@:2}"
    eventually has_ended 1
    if wait "${pids[1]}"; then fail "${*:2} has ended with 0"; fi
    expect "$1" cat log1
}

# find_leader N...: whether one of these members leads. It sets `leader` to its number.
find_leader() {
    for leader; do
        if [[ $(metric "$leader" etcd_server_is_leader) == 1 ]]; then return; fi
    done
    return 1
}

# all_agree N...: whether these members have the same keys and history.
all_agree() {
    local number hash hashes=
    for number; do
        hash=$(ctl "$number" endpoint hashkv) || return
        hashes+=${hash#*,}$'\n'
    done
    [[ $(printf %s "$hashes" | sort -u | wc -l) == 1 ]]
}

# Files.

# restore N: makes a directory for a member of the current cluster from backup.db, with a new cluster id.
restore() {
    rm -rf "data$1"
    "$official/etcdutl" snapshot restore backup.db --name "n$1" --data-dir "data$1" --initial-cluster "$cluster" \
        --initial-cluster-token restored --initial-advertise-peer-urls "$(peer_url "$1")"
}

# back_up PROGRAM: makes backup.db on a lone member, in which the key `a` has the value `saved`.
back_up() {
    cluster_of 1
    member 1 "$1"
    up 1
    ctl 1 put a saved
    ctl 1 snapshot save backup.db
    stop 1
}

key_type=(-newkey ec -pkeyopt ec_paramgen_curve:P-256)

# issue_certificate NAME [SUBJECT]: makes NAME.crt with NAME.key for 127.0.0.1. By default, NAME is its common name.
issue_certificate() {
    openssl req -x509 "${key_type[@]}" -nodes -days 2 -subj "${2:-/CN=$1}" -keyout "$1.key" -out "$1.crt" -CA ca.crt -CAkey ca.key \
        -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1 -addext extendedKeyUsage=serverAuth,clientAuth
}

# make_certificates: makes ca.crt, and peer.crt with peer.key.
make_certificates() {
    openssl req -x509 "${key_type[@]}" -nodes -days 2 -subj /CN=authority -keyout ca.key -out ca.crt
    issue_certificate peer
}

# use_tls: gives all URLs TLS, and all clients a certificate. A member needs `tls_flags`, or the same in another form.
use_tls() {
    make_certificates
    scheme=https
    # shellcheck disable=SC2034 # The cases use it.
    tls_flags=(--{,peer-}cert-file=peer.crt --{,peer-}key-file=peer.key --{,peer-}trusted-ca-file=ca.crt --{,peer-}client-cert-auth=true)
    curl_options=(--cacert ca.crt --cert peer.crt --key peer.key)
    export ETCDCTL_CACERT=ca.crt ETCDCTL_CERT=peer.crt ETCDCTL_KEY=peer.key
}

# filler BYTES: prints a value of this size.
filler() { head -c "$1" /dev/zero | tr '\0' x; }
