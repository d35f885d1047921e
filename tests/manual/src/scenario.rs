//! The steps of the scenario. They back up one member, take a cluster without self-healing through
//! each runbook to the recipes, migrate an etcd cluster, and then operate the whole setup.

mod backup;
mod examples;
mod migration;
mod production;
mod runbooks;

use crate::machines::{MEMBERS, Machines};
use crate::reader::Reader;
use crate::{Result, prometheus};

type Step = fn(&mut Reader<'_>, &Machines) -> Result;

/// The step that needs a build of etcd.
pub(crate) const ETCD_35: &str = "a new cluster of etcd 3.5";

/// Each step begins in a new shell, with the cluster that the one before has left.
pub(crate) const STEPS: [(&str, Step); 36] = [
    ("back up, break and restore one member", backup::run),
    ("three machines with TLS", set_up),
    ("the ports admit only whom the page says", check_ports),
    ("probes, and Prometheus on a healthy cluster", monitor),
    ("examples of the API", examples::api),
    ("replace a member", runbooks::replace_member),
    ("a CORRUPT alarm", runbooks::corrupt),
    ("NOSPACE from history", runbooks::nospace_from_history),
    ("a database frees itself", runbooks::auto_free),
    ("NOSPACE from current keys", runbooks::nospace_from_keys),
    ("a tenant fills its quota", runbooks::prefix_quota),
    ("a lost quorum", runbooks::lost_quorum),
    ("restore a cluster", runbooks::restore),
    ("restore it again, from the backup", runbooks::restore_backup),
    ("restore all members from one snapshot", runbooks::restore_all),
    ("slow requests", runbooks::slow_requests),
    ("renew certificates", runbooks::renew_certificates),
    ("the sample configuration file", examples::sample_file),
    ("the access log and top", examples::activity),
    ("rules and dashboard find their series", |_, machines| prometheus::check_queries(machines)),
    ("the flags of Talos", examples::talos),
    ("a user for Patroni", examples::patroni),
    ("rotate the CA", runbooks::rotate_ca),
    (ETCD_35, migration::set_up_etcd),
    ("the doctor and the shadow", migration::run_doctor_and_shadow),
    ("replace the members, and go back", migration::migrate_and_roll_back),
    ("close the way back", migration::finalize_migration),
    ("a cluster for production", production::set_up),
    ("a backup process of production is killed", production::lose_the_backup_process),
    ("renew the certificates for production", production::renew),
    ("upgrade production", production::upgrade),
    ("restore the cluster for production", production::restore),
    ("restore production again", production::restore_again),
    ("production loses its quorum", production::lose_quorum),
    ("a new machine for production", production::replace_machine),
    ("all addresses of production change", production::change_all_addresses),
];

const SETUP: &str = "start/cluster.md";
const NAME_MEMBERS: &str = "2. Name the members, and create a CA";
const CERTIFICATES: &str = "3. Install the certificates";
const CHOOSE_SETTINGS: &str = "4. Choose the settings";
const INSTALL_SETTINGS: &str = "5. Install the settings";
const START: &str = "6. Start the members";
const USE_CLUSTER: &str = "7. Use the cluster";
/// The directory of `production.env` in the package, and on the test's workstation.
const TEMPLATE: (&str, &str) = ("/usr/share/quorate", "contrib/systemd");
/// Leaves out the units of the backup, as the pages tell a reader without a store to.
const WITHOUT_BACKUP: (&str, &str) = (" etcd-backup etcd-backup-verify.timer", "");

/// The number of keys below `/kept/`, which every runbook must preserve.
const PRESERVED_KEYS: usize = 20;

fn set_up(reader: &mut Reader<'_>, machines: &Machines) -> Result {
    for name in MEMBERS {
        machines.install_package(name)?;
    }
    bootstrap_cluster(reader, machines)
}

/// Follows the setup on machines that have the package, but leaves out what a cluster that comes
/// from etcd lacks. Self-healing and auto-free would also end the alarms before their runbooks do.
fn bootstrap_cluster(reader: &mut Reader<'_>, machines: &Machines) -> Result {
    for step in [NAME_MEMBERS, CERTIFICATES, CHOOSE_SETTINGS] {
        reader.follow_with(SETUP, step, &[TEMPLATE])?;
    }
    reader.run_in_shell("sed -Ei '/^ETCD_(SELF_HEAL|AUTO_FREE|ACCESS_LOG)/d' production.env")?;
    for step in [INSTALL_SETTINGS, START, USE_CLUSTER] {
        reader.follow_with(SETUP, step, &[WITHOUT_BACKUP])?;
    }
    machines
        .admin(&format!("for n in $(seq {PRESERVED_KEYS}); do etcdctl put /kept/$n $n; done"))?;
    check_cluster(machines)
}

fn check_ports(_: &mut Reader<'_>, machines: &Machines) -> Result {
    machines.admin(
        "get() { curl -sS --fail --cacert ca.crt \"$@\"; }
        get --cert root.crt --key root.key https://10.0.0.1:2379/version
        get https://10.0.0.1:2379/version && exit 1
        get http://10.0.0.1:2381/metrics > /dev/null
        get http://10.0.0.1:2381/v3/kv/range -d '{\"key\": \"AA==\"}' && exit 1
        get --cert root.crt --key root.key https://10.0.0.1:2380/members && exit 1
        true",
    )?;
    let as_member =
        "--cacert /etc/etcd/ca.crt --cert /etc/etcd/member.crt --key /etc/etcd/member.key";
    machines
        .run("m2", &format!("sudo curl -sS --fail {as_member} https://10.0.0.1:2380/members"))?;
    Ok(())
}

fn monitor(reader: &mut Reader<'_>, machines: &Machines) -> Result {
    reader.follow("operate/monitoring.md", "Health checks: liveness and readiness probes")?;
    machines.admin(
        "setsid --fork etcdutl backup follow backups --listen-metrics-urls http://10.0.0.9:2382 > backup.log 2>&1",
    )?;
    let backups = r#""10.0.0.1:2382", "10.0.0.2:2382", "10.0.0.3:2382""#;
    let configuration = reader.yaml("operate/monitoring.md", "Prometheus")?;
    prometheus::start(machines, &configuration.replace(backups, r#""10.0.0.9:2382""#))?;
    // Alerts about latency depend on this machine's load.
    prometheus::await_no_alert(machines, "Etcd([^S]|Self).*")
}

/// Waits until the cluster has three voters that take writes, and each of them has the kept keys
/// and the same hash.
fn check_cluster(machines: &Machines) -> Result {
    let checks = format!(
        "test $(etcdctl member list | wc -l) = 3
        test $(etcdctl member list | grep -c ', started, .*, false$') = 3
        for n in 1 2 3; do
            export ETCDCTL_ENDPOINTS=https://10.0.0.$n:2379
            etcdctl put /written $n
            test \"$(etcdctl get /kept/ --prefix --print-value-only | sort -n)\" = \"$(seq {PRESERVED_KEYS})\"
        done
        etcdctl endpoint hashkv --cluster -w json | jq -e 'length == 3 and (map(.HashKV.hash) | unique | length == 1)'"
    );
    machines.eventually(&checks).map(drop)
}
