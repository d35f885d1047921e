//! Each step causes a problem, sees its symptom and its alert, follows the runbook, and checks
//! the result.

use super::{CERTIFICATES, INSTALL_SETTINGS, SETUP, WITHOUT_BACKUP, check_cluster};
use crate::Result;
use crate::machines::{MEMBERS, Machines, contains};
use crate::prometheus::{await_alert, await_no_alert, await_series};
use crate::reader::Reader;

const RUNBOOKS: &str = "incidents/connect.md";
const BACKUP: &str = "operate/backup.md";
const REPLACE: &str = "operate/members.md";
const CORRUPT: &str = "incidents/corruption.md";
const QUOTA: &str = "incidents/nospace.md";
const QUORUM: &str = "incidents/quorum.md";
const RESTORE: &str = "incidents/restore.md";
const SLOW: &str = "incidents/slow.md";
const SECURITY: &str = "operate/security.md";
const PREREQUISITES: &str = "Before you begin";
/// The steps that bring a member into the cluster.
pub(super) const JOIN: [&str; 3] =
    ["2. Prepare the machine", "3. Add it as a learner", "4. Promote the learner"];
/// Expands to the name of the snapshot from before the data loss.
const FIRST_SNAPSHOT: &str = "$(ls snapshot-*.db | head -n 1)";
const RESTORE_ONE: &str = "2. Restore one member";
/// What that step restores, as the page has it.
const SNAPSHOT_SOURCE: &str = "etcdutl snapshot restore restore.db";
const ENABLE_AUTH: &str =
    "etcdctl user add root:secret; etcdctl user grant-role root root; etcdctl auth enable";
const DISABLE_AUTH: &str = "etcdctl auth disable; etcdctl user delete root";
const NO_SPACE: &str = "mvcc: database space exceeded";
/// Defines the command `large`, which prints a value of 500 kB.
const LARGE: &str = "large() { openssl rand -hex 250000; }";

pub(super) fn replace_member(reader: &mut Reader<'_>, machines: &Machines) -> Result {
    let id_of_m3 = "etcdctl member list | grep ', m3, ' | cut -d, -f1";
    let old_id = machines.admin(id_of_m3)?;
    machines.recreate("m3")?;
    await_alert(machines, "EtcdMemberDown")?;

    reader.follow(RUNBOOKS, PREREQUISITES)?;
    reader.follow(REPLACE, "1. Remove the old member")?;
    machines.install_package("m3")?;
    reader.follow(REPLACE, "Set up a new machine")?;
    let only_m3 = [("< members", "< <(grep '^m3 ' members)"), ("m1, m2, m3", "m3"), WITHOUT_BACKUP];
    for step in [CERTIFICATES, INSTALL_SETTINGS] {
        reader.follow_with(SETUP, step, &only_m3)?;
    }
    for step in JOIN {
        machines.eventually("etcdctl put /written meanwhile")?;
        reader.follow_with(REPLACE, step, &[WITHOUT_BACKUP])?;
    }

    check_cluster(machines)?;
    if machines.admin(id_of_m3)? == old_id {
        return Err("m3 still has its old id".to_owned());
    }
    await_no_alert(machines, "EtcdMemberDown|EtcdLearnerNotPromoted")
}

/// The alarm is raised through the API, as a check would raise it. The data is intact.
pub(super) fn corrupt(reader: &mut Reader<'_>, machines: &Machines) -> Result {
    machines.admin(
        r#"id=$(printf %u 0x$(etcdctl member list | grep ', m3, ' | cut -d, -f1))
        curl -sS --fail-with-body --cacert ca.crt --cert root.crt --key root.key https://10.0.0.1:2379/v3/maintenance/alarm \
            -d "{\"action\": \"ACTIVATE\", \"alarm\": \"CORRUPT\", \"memberID\": \"$id\"}""#,
    )?;
    machines.expect("etcdctl put /written refused", "corrupt cluster")?;
    await_alert(machines, "EtcdCorrupt")?;

    reader.follow(RUNBOOKS, PREREQUISITES)?;
    reader.follow(CORRUPT, "1. Remove the member that differs")?;
    reader.follow(REPLACE, "1. Remove the old member")?;
    reader.follow(CORRUPT, "2. Disarm the alarm")?;
    machines.eventually("etcdctl put /written meanwhile")?;
    for step in JOIN {
        reader.follow_with(REPLACE, step, &[WITHOUT_BACKUP])?;
    }

    check_cluster(machines)?;
    await_no_alert(machines, "EtcdCorrupt")
}

/// Lowers the quota, and writes to `key` until the cluster rejects a write. The key may contain
/// `$n`.
fn fill(machines: &Machines, key: &str) -> Result {
    machines.admin("etcdctl settings set --cluster quota-backend-bytes=4MiB")?;
    let puts = format!("{LARGE}; for n in $(seq 100); do large | etcdctl put {key} || break; done");
    machines.expect(&puts, NO_SPACE)?;
    machines.expect("curl -sS http://10.0.0.1:2381/health", "ALARM NOSPACE")?;
    machines.admin("curl -sS --fail http://10.0.0.1:2381/readyz")?;
    await_alert(machines, "EtcdNoSpace")
}

/// Step 1 is enough, and the quota stays.
pub(super) fn nospace_from_history(reader: &mut Reader<'_>, machines: &Machines) -> Result {
    fill(machines, "/large/one")?;
    reader.follow(RUNBOOKS, PREREQUISITES)?;
    reader.follow(QUOTA, "1. Compact and defragment")?;
    reader.follow(QUOTA, "3. Disarm the alarm")?;
    check_cluster(machines)?;
    machines.admin(&format!("{LARGE}; large | etcdctl put /large/one"))?;
    await_no_alert(machines, "EtcdNoSpace|EtcdQuotaNearlyFull")
}

pub(super) fn auto_free(reader: &mut Reader<'_>, machines: &Machines) -> Result {
    fill(machines, "/large/one")?;
    reader.follow(RUNBOOKS, PREREQUISITES)?;
    reader.follow_with("operate/space.md", "Prevent NOSPACE with auto-free", &[("5m", "1s")])?;
    check_cluster(machines)?;
    await_series(machines, "etcd_server_auto_free_disk_full == 0")?;
    // The next step needs a small database, and the members free only as much as they must.
    machines.admin("etcdctl settings set --cluster auto-free-retention=0")?;
    machines.admin("etcdctl del /large/one")?;
    reader.follow(QUOTA, "1. Compact and defragment")?;
    reader.follow(QUOTA, "3. Disarm the alarm")?;
    await_no_alert(machines, "EtcdNoSpace|EtcdQuotaNearlyFull")
}

pub(super) fn prefix_quota(reader: &mut Reader<'_>, machines: &Machines) -> Result {
    reader.follow(RUNBOOKS, PREREQUISITES)?;
    reader.follow("operate/space.md", "Per-tenant quotas by key prefix")?;
    machines.expect("etcdctl doctor", "prefixes that have reached their quota")?;
    machines.expect("etcdctl put /tenants/a/3 x", NO_SPACE)?;
    machines.admin("etcdctl del --prefix /tenants/")?;
    machines.admin("etcdctl settings set --cluster prefix-quotas=").map(drop)
}

pub(super) fn nospace_from_keys(reader: &mut Reader<'_>, machines: &Machines) -> Result {
    fill(machines, "/large/$n")?;
    reader.follow(RUNBOOKS, PREREQUISITES)?;
    reader.follow(QUOTA, "NOSPACE alarm: database space exceeded")?;
    machines
        .admin(&format!("{LARGE}; for n in a b c d; do large | etcdctl put /large/$n; done"))?;
    machines.run("m2", "sudo systemctl restart etcd")?;
    machines.admin(
        "etcdctl endpoint status -w json | jq -e 'all(.Status.dbSizeQuota == 8589934592)'",
    )?;
    check_cluster(machines)?;
    machines.admin("etcdctl del /large/ --prefix")?;
    await_no_alert(machines, "EtcdNoSpace|EtcdQuotaNearlyFull")
}

pub(super) fn lost_quorum(reader: &mut Reader<'_>, machines: &Machines) -> Result {
    machines.admin(ENABLE_AUTH)?;
    machines.crash("m2")?;
    machines.crash("m3")?;
    await_alert(machines, "EtcdNoQuorum")?;
    let login =
        "ETCDCTL_ENDPOINTS=https://10.0.0.1:2379 etcdctl --user root:secret endpoint status";
    machines.expect(login, "context deadline exceeded")?;
    machines.admin("curl -sS --fail http://10.0.0.1:2381/livez")?;
    machines.expect("curl -sS http://10.0.0.1:2381/health", "RAFT NO LEADER")?;

    reader.follow(RUNBOOKS, PREREQUISITES)?;
    reader.follow(QUORUM, "Recover from quorum loss (no leader)")?;
    machines.eventually("etcdctl --user root:secret put /written alone")?;
    machines.admin(DISABLE_AUTH)?;
    let m2 = [("m3", "m2"), ("10.0.0.3", "10.0.0.2"), WITHOUT_BACKUP];
    for substitutions in [&m2[..], &[WITHOUT_BACKUP]] {
        for step in JOIN {
            reader.follow_with(REPLACE, step, substitutions)?;
        }
    }

    // The forced member keeps the others at its next start.
    machines.run("m1", "sudo systemctl restart etcd")?;
    check_cluster(machines)?;
    await_no_alert(machines, "EtcdNoQuorum|EtcdMemberDown|EtcdMemberCutOff")
}

/// Authentication is on in the snapshot, and so while the other members join.
pub(super) fn restore(reader: &mut Reader<'_>, machines: &Machines) -> Result {
    machines.admin(ENABLE_AUTH)?;
    reader.follow(RUNBOOKS, PREREQUISITES)?;
    reader.follow(BACKUP, "Save a snapshot")?;
    machines.admin("etcdctl del /kept/ --prefix; etcdctl put /later value")?;
    let revision = machines.admin("etcdctl get /later -w json | jq .header.revision")?;
    let revision = revision.trim();

    // The reader saves the damaged data, too. That must not replace the first snapshot.
    machines.eventually("test ! -e snapshot-$(date +%F-%H%M%S).db")?;
    reader.follow(BACKUP, "Save a snapshot")?;

    reader.follow_with(RESTORE, "1. Stop all members", &[("snapshot-TIME.db", FIRST_SNAPSHOT)])?;
    // An operator's shell goes on after a restore that has failed. It must not reach the start.
    let mistyped = [
        (". /etc/default/etcd", "set +e; . /etc/default/etcd"),
        ("restore.db", "restore.bd"),
        ("sudo systemctl --no-block start etcd", "exit 1\ntrue"),
    ];
    reader.follow_with(RESTORE, RESTORE_ONE, &mistyped)?;
    restore_and_join(reader, machines, SNAPSHOT_SOURCE)?;

    check_cluster(machines)?;
    machines.admin(&format!(
        "etcdctl get /later -w json | jq -e '.kvs == null and .header.revision > {revision}'"
    ))?;
    machines.expect(&format!("etcdctl get /later --rev {revision}"), "has been compacted")?;
    machines.expect("etcdctl auth status", "Status: true")?;
    machines.admin("etcdctl put /restored followed")?;
    machines.eventually("grep followed <(etcdutl backup get backups /restored)")?;
    machines.admin(DISABLE_AUTH).map(drop)
}

/// Takes the steps of a restore after the first, with this `source` of the data, and checks that
/// each member has kept its old data.
pub(super) fn restore_and_join(
    reader: &mut Reader<'_>,
    machines: &Machines,
    source: &str,
) -> Result {
    reader.follow_with(RESTORE, RESTORE_ONE, &[(SNAPSHOT_SOURCE, source)])?;
    reader.follow(RESTORE, "3. Let the others join")?;
    reader.follow(RESTORE, "4. Check the result")?;
    for (name, old) in MEMBERS.into_iter().zip(["/set-aside-*", ".old-*", ".old-*"]) {
        machines
            .run(name, &format!("sudo sh -c 'ls /var/lib/etcd/cluster{old}/member/snap/db'"))?;
    }
    Ok(())
}

/// The point is that of the snapshot in [`restore`], which is so restored a second time.
pub(super) fn restore_backup(reader: &mut Reader<'_>, machines: &Machines) -> Result {
    let status = format!("etcdutl snapshot status {FIRST_SNAPSHOT} -w json | jq .revision");
    let source = format!("etcdutl backup restore backups --at {}", machines.admin(&status)?.trim());
    let last_revision = machines.admin("etcdctl put /later value -w json | jq .header.revision")?;
    machines.admin("tar -cf backups.tar backups; scp backups.tar 10.0.0.1:")?;
    machines.run("m1", "tar -xf backups.tar")?;
    for name in MEMBERS {
        machines.run(name, "sudo systemctl stop etcd")?;
    }

    reader.follow(RUNBOOKS, PREREQUISITES)?;
    restore_and_join(reader, machines, &source)?;

    check_cluster(machines)?;
    let is_restored = format!(".kvs == null and .header.revision > {}", last_revision.trim());
    machines.admin(&format!("etcdctl get /later -w json | jq -e '{is_restored}'")).map(drop)
}

/// The settings for joining stay from the restores before, and must not disturb this one.
pub(super) fn restore_all(reader: &mut Reader<'_>, machines: &Machines) -> Result {
    let last_revision = machines.admin("etcdctl put /later value -w json | jq .header.revision")?;
    machines
        .admin(&format!("for n in 1 2 3; do scp {FIRST_SNAPSHOT} 10.0.0.$n:restore.db; done"))?;
    for name in MEMBERS {
        machines.run(name, "sudo systemctl stop etcd")?;
    }

    reader.follow(RUNBOOKS, PREREQUISITES)?;
    let voters = "m1=https://10.0.0.1:2380,m2=https://10.0.0.2:2380,m3=https://10.0.0.3:2380";
    let alone = "$ETCD_NAME=$ETCD_INITIAL_ADVERTISE_PEER_URLS";
    reader.follow_with(RESTORE, RESTORE_ONE, &[("# on m1", "# on m1, m2, m3"), (alone, voters)])?;
    reader.follow(RESTORE, "4. Check the result")?;

    check_cluster(machines)?;
    let is_restored = format!(".kvs == null and .header.revision > {}", last_revision.trim());
    machines.admin(&format!("etcdctl get /later -w json | jq -e '{is_restored}'"))?;
    machines.admin(DISABLE_AUTH).map(drop)
}

pub(super) fn slow_requests(reader: &mut Reader<'_>, machines: &Machines) -> Result {
    // With this threshold the reads count as slow on any machine.
    machines.admin(&format!(
        "{LARGE}; for n in 1 2 3 4; do large | etcdctl put /reports/daily/$n; done
        etcdctl move-leader $(etcdctl member list | grep ', m1, ' | cut -d, -f1)
        export ETCDCTL_ENDPOINTS=https://10.0.0.1:2379
        etcdctl settings set warning-apply-duration=1us"
    ))?;
    // The reads must outweigh the backup, which may be taking a base.
    let reads = "for n in $(seq 20); do
        sudo etcdctl --endpoints https://10.0.0.1:2379 --cacert /etc/etcd/ca.crt --cert /etc/etcd/member.crt \
            --key /etc/etcd/member.key get /reports/daily/ --prefix > /dev/null
    done";
    machines.run("m3", reads)?;

    reader.follow(RUNBOOKS, PREREQUISITES)?;
    let clients = reader.follow(SLOW, "2. Find the client")?;
    let first_row = clients.lines().skip_while(|line| !line.contains("CLIENT")).nth(1);
    contains(first_row.unwrap_or(&clients), "10.0.0.3")?;
    contains(&clients, "/reports/daily/")?;
    contains(
        &reader.follow(SLOW, "1. Find the bottleneck: disk, CPU or network")?,
        "/reports/daily/",
    )?;
    contains(&reader.follow(SLOW, "3. Transfer leadership")?, "Leadership transferred")?;

    machines
        .eventually("curl -sS http://10.0.0.2:2381/metrics | grep -x 'etcd_server_is_leader 1'")?;
    machines.admin("etcdctl settings set warning-apply-duration=100ms").map(drop)
}

pub(super) fn renew_certificates(reader: &mut Reader<'_>, machines: &Machines) -> Result {
    let before = process_ids(machines);
    reader.follow_with(SETUP, CERTIFICATES, &[("-days 365", "-days 1")])?;
    // A certificate for one day is not due yet. Both metrics of the alerts follow the new files.
    await_series(
        machines,
        "etcd_tls_certificate_expiration_timestamp_seconds - time() < 86400 and etcd_tls_certificate_lifetime_seconds == 86400",
    )?;

    reader.follow(SETUP, CERTIFICATES)?;

    machines.admin(
        "for n in 1 2 3; do
            openssl s_client -connect 10.0.0.$n:2379 -cert root.crt -key root.key 2> /dev/null | openssl x509 | cmp - m$n/member.crt
        done",
    )?;
    if process_ids(machines) != before {
        return Err("a member has restarted".to_owned());
    }
    check_cluster(machines)?;
    await_no_alert(machines, "EtcdCertificate.*")
}

/// The cluster serves after each step. In the end, its members refuse a client of the old CA.
pub(super) fn rotate_ca(reader: &mut Reader<'_>, machines: &Machines) -> Result {
    let before = process_ids(machines);
    machines.admin("cp root.crt old-root.crt; cp root.key old-root.key")?;
    let old_client = "for n in 1 2 3; do
        curl -sS --cacert ca.crt --cert old-root.crt --key old-root.key https://10.0.0.$n:2379/version > /dev/null && echo served || echo refused
    done | xargs";
    for (page, steps, outcome) in [
        (SECURITY, &["Trust both CAs", "Install the bundle"][..], "served served served"),
        (SETUP, &[CERTIFICATES], "served served served"),
        (SECURITY, &["Drop the old CA", "Install the bundle"], "refused refused refused"),
    ] {
        for step in steps {
            reader.follow(page, step)?;
        }
        check_cluster(machines)?;
        machines.expect(old_client, outcome)?;
    }
    if process_ids(machines) != before {
        return Err("a member has restarted".to_owned());
    }
    // Only a restart makes the peers connect with their new certificates.
    machines.run("m2", "sudo systemctl restart etcd")?;
    check_cluster(machines)
}

fn process_ids(machines: &Machines) -> [Result<String>; 3] {
    MEMBERS.map(|name| machines.run(name, "cat /run/etcd.pid"))
}
