#!/usr/bin/env bash
# A member joins etcd by a snapshot. A user without rights had logged in before, so the new member sees only that user's write.
. "$(dirname "$0")/../lib.sh"
flags=(--snapshot-count 10 --snapshot-catchup-entries 5)
cluster_of 1 2
for number in 1 2; do member "$number" "$official/etcd" "${flags[@]}"; done
up 1 2
add_users 1
ctl 1 auth enable
token=$(post 1 auth/authenticate '{"name":"app","password":"pw"}' | sed -E 's/.*"token": ?"([^"]*)".*/\1/')
write_as_app() { post 1 kv/put "{\"key\":\"$(printf %s "$1" | base64)\"}" --header "Authorization: $token"; }
for number in {1..40}; do expect '"revision"' write_as_app "/app/$number"; done

eventually ctl 1 --user root:pw member add n3 --peer-urls "$(peer_url 3)"
cluster_of 1 2 3
member 3 "$etcd" --initial-cluster-state existing "${flags[@]}"
up 3
expect 'permission denied' write_as_app forbidden
expect 'etcdserver: user name is empty' ctl 3 get forbidden
equal "$(field Count ctl 3 --user root:pw get forbidden)" 0
up 1 2 3
