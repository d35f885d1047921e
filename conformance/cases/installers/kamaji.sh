#!/usr/bin/env bash
# Kamaji's users have certificates and no passwords. Its chart turns authentication on in a job that each upgrade repeats, and its
# controller gives each tenant a prefix, which it deletes at once with the tenant.
. "$(dirname "$0")/../lib.sh"
use_tls
issue_certificate root
issue_certificate tenant
export ETCDCTL_CERT=root.crt ETCDCTL_KEY=root.key

pod() {
    member "$1" "$etcd" "${tls_flags[@]}" --initial-cluster-state=new --initial-cluster-token=kamaji \
        --listen-metrics-urls="$(metrics_url "$1")" --auto-compaction-mode=periodic --auto-compaction-retention=5m
}

as_tenant() { ETCDCTL_CERT=tenant.crt ETCDCTL_KEY=tenant.key our_ctl "$@"; }

cluster_of 1 2 3
for number in 1 2 3; do pod "$number"; done
serving 1 2 3
our_ctl 1 member list -w table
rejects 'user name not found' our_ctl 1 user get root
our_ctl 1 user add --no-password=true root
our_ctl 1 role add root
our_ctl 1 user grant-role root root
our_ctl 1 auth enable
our_ctl 2 user get root
expect 'Authentication Status: true' our_ctl 1,2,3 auth status

rejects 'role name not found' our_ctl 1,2,3 role get tenant
our_ctl 1,2,3 user add tenant --no-password
our_ctl 1,2,3 role add tenant
our_ctl 1,2,3 role grant-permission tenant readwrite /tenant/ --prefix
our_ctl 1,2,3 user grant-role tenant tenant
for batch in $(seq 25); do
    { echo && seq -f "put /tenant/$batch/%g value" 120 && echo && echo; } | as_tenant 1 txn >/dev/null
done

# New certificates restart the pods.
issue_certificate peer
stop 3
pod 3
serving 1 2 3
expect 200 status "$(metrics_url 3)/livez"
expect 200 status "$(metrics_url 3)/readyz"

# The jobs for backups and defragmentation.
our_ctl 1 endpoint status
our_ctl 1 snapshot save backup.db
our_utl --write-out=table snapshot status backup.db
our_ctl 1 endpoint health --cluster
our_ctl 1 defrag --cluster

# A migration reads the whole prefix.
equal "$(field Count our_ctl 2 get /tenant/ --prefix)" 3000
equal "$(our_ctl 2 del /tenant/ --prefix)" 3000
our_ctl 2 role delete tenant
our_ctl 2 user delete tenant
rejects 'permission denied' as_tenant 2 get /tenant/key
