//! The whole setup, on new machines that share a directory for the backup, and what its operator
//! does in later years.

use super::runbooks::{JOIN, restore_and_join};
use super::{CERTIFICATES, CHOOSE_SETTINGS, INSTALL_SETTINGS, NAME_MEMBERS, SETUP, START};
use super::{TEMPLATE, USE_CLUSTER};
use crate::Result;
use crate::machines::{MEMBERS, Machines, WORKSTATION, contains};
use crate::reader::Reader;

const RUNBOOKS: &str = "incidents/connect.md";
const PREREQUISITES: &str = "Before you begin";
const REPLACE: &str = "operate/members.md";
/// All machines see this directory.
const STORE: &str = "/run/homes/store";
const OWN_VALUES: [(&str, &str); 2] = [TEMPLATE, ("s3://bucket/etcd", STORE)];
/// The skipped findings depend on this machine's load.
const DOCTOR: &str = "etcdctl doctor --skip disk,network,elections,lag";

pub(super) fn set_up(reader: &mut Reader<'_>, machines: &Machines) -> Result {
    machines.recreate(WORKSTATION)?;
    reader.open_shell()?;
    for name in MEMBERS {
        machines.recreate(name)?;
        machines.install_package(name)?;
    }
    machines.run("m1", &format!("sudo install -d -o etcd {STORE}"))?;
    let with_host_name = [("m1 10.0.0.1", "m1 10.0.0.1 DNS:m1.example.com")];
    reader.follow_with(SETUP, NAME_MEMBERS, &with_host_name)?;
    for step in [CERTIFICATES, CHOOSE_SETTINGS, "For Kubernetes", INSTALL_SETTINGS, START] {
        reader.follow_with(SETUP, step, &OWN_VALUES)?;
    }
    reader.follow(SETUP, USE_CLUSTER)?;
    reader.follow(SETUP, "8. Verify the backup")?;
    await_protection(machines)?;
    machines.run("m1", "until sudo etcd-backup get greeting --at 2; do sleep 0.3; done")?;
    reader.follow(SETUP, "Try a restore")?;
    reader.follow(SETUP, "A client certificate")?;
    machines.admin("ETCDCTL_CERT=app.crt ETCDCTL_KEY=app.key etcdctl get greeting").map(drop)
}

/// Kills the active backup process, and restores a write from after that.
pub(super) fn lose_the_backup_process(_: &mut Reader<'_>, machines: &Machines) -> Result {
    let active = machines.eventually(
        "for n in 1 2 3; do
            if grep -qx 'etcd_backup_active 1' <(curl -sS http://10.0.0.$n:2382/metrics); then echo m$n; fi
        done | grep m",
    )?;
    machines.run(active.trim(), "sudo kill -KILL $(cat /run/etcd-backup.pid)")?;
    let revision = machines.admin("etcdctl put later value -w json | jq .header.revision")?;
    machines.admin("etcdctl del later")?;
    let restore = format!("restore-prefix later --at {} --apply", revision.trim());
    machines.run("m1", &format!("until sudo etcd-backup {restore}; do sleep 0.3; done"))?;
    contains(&machines.admin("etcdctl get later --print-value-only")?, "value")?;
    machines.run(active.trim(), "sudo systemctl start etcd-backup").map(drop)
}

/// Raises the quota, and then repeats the setup, which includes the renewal of the certificates.
pub(super) fn renew(reader: &mut Reader<'_>, machines: &Machines) -> Result {
    reader.follow(RUNBOOKS, PREREQUISITES)?;
    reader.follow("incidents/nospace.md", "2. Delete keys or increase the quota")?;
    let state = || {
        let files = "sudo cat /etc/default/etcd /etc/etcd/ca.crt /run/etcd.pid";
        MEMBERS.map(|name| machines.run(name, files))
    };
    let before = state();
    machines.admin("cp m1/member.crt old.crt")?;

    for step in [NAME_MEMBERS, CERTIFICATES, CHOOSE_SETTINGS, INSTALL_SETTINGS, START] {
        reader.follow_with(SETUP, step, &OWN_VALUES)?;
    }

    if state() != before {
        return Err("a setting or the CA has changed, or a member has restarted".to_owned());
    }
    machines.admin(
        "cmp -s m1/member.crt old.crt && exit 1
        openssl s_client -connect 10.0.0.1:2379 -cert root.crt -key root.key 2> /dev/null | openssl x509 | cmp - m1/member.crt
        openssl x509 -in m1/member.crt -noout -ext subjectAltName | grep DNS:m1.example.com",
    )?;
    check_backup(machines, "renewed")
}

/// Restores members that heal themselves, from the shared store.
pub(super) fn restore(reader: &mut Reader<'_>, machines: &Machines) -> Result {
    machines.admin("etcdctl del greeting")?;
    for name in MEMBERS {
        machines.run(name, "sudo systemctl stop etcd")?;
    }
    reader.follow(RUNBOOKS, PREREQUISITES)?;
    // Processes that start together may leave a first timeline without a base snapshot.
    let any_timeline = [(" --timeline 1", "")];
    reader.follow_with(
        "incidents/restore.md",
        "If the cluster has lost its data",
        &any_timeline,
    )?;
    restore_and_join(reader, machines, "etcd-backup restore --at 2")?;
    for name in MEMBERS {
        machines.run(name, "sudo sed -i /^ETCD_JOIN=/d /etc/default/etcd")?;
    }
    contains(&machines.admin("etcdctl get greeting --print-value-only")?, "hello")?;
    check_backup(machines, "restored")
}

/// The members heal themselves, which must not get in the way of the runbook.
pub(super) fn lose_quorum(reader: &mut Reader<'_>, machines: &Machines) -> Result {
    machines.crash("m2")?;
    machines.crash("m3")?;
    reader.follow(RUNBOOKS, PREREQUISITES)?;
    reader.follow("incidents/quorum.md", "Recover from quorum loss (no leader)")?;
    for substitutions in [&[("m3", "m2"), ("10.0.0.3", "10.0.0.2")][..], &[]] {
        for step in JOIN {
            reader.follow_with(REPLACE, step, substitutions)?;
        }
    }
    check_backup(machines, "forced")
}

/// The machine of m3 is lost. The new one must get the quota from [`renew`].
pub(super) fn replace_machine(reader: &mut Reader<'_>, machines: &Machines) -> Result {
    let new_address = [("10.0.0.3", "10.0.0.4")];
    let only_m3 = [("< members", "< <(grep '^m3 ' members)"), ("m1, m2, m3", "m3")];
    machines.recreate("m3")?;
    machines.change_address("m3", "10.0.0.4")?;
    machines.install_package("m3")?;

    reader.follow(RUNBOOKS, PREREQUISITES)?;
    reader.follow(REPLACE, "1. Remove the old member")?;
    reader.run_in_shell("sed -i s/10.0.0.3/10.0.0.4/ members admin.env; . ./admin.env")?;
    reader.follow_with(REPLACE, "Set up a new machine", &new_address)?;
    for step in [CERTIFICATES, INSTALL_SETTINGS] {
        reader.follow_with(SETUP, step, &only_m3)?;
    }
    for step in JOIN {
        reader.follow_with(REPLACE, step, &new_address)?;
    }
    reader.follow(REPLACE, "5. Update the address")?;

    for name in MEMBERS {
        machines.run(name, "grep -F //10.0.0.3: /etc/default/etcd && exit 1; true")?;
    }
    machines.eventually(
        "etcdctl endpoint status -w json | jq -e 'length == 3 and all(.Status.dbSizeQuota == 8589934592)'
        curl -sS --fail http://10.0.0.4:2382/health",
    )?;
    check_backup(machines, "replaced")
}

/// Checks that a new write to `key` reaches the store, and that the cluster is protected.
fn check_backup(machines: &Machines, key: &str) -> Result {
    machines.eventually(&format!("etcdctl put {key} backed-up"))?;
    machines.run(
        "m1",
        &format!(
            "until grep backed-up <(sudo etcd-backup get {key}); do sleep 0.3; done
            sudo systemctl start etcd-backup-verify"
        ),
    )?;
    await_protection(machines)
}

fn await_protection(machines: &Machines) -> Result {
    machines
        .eventually(&format!(
            "{DOCTOR} | tee doctor.txt || true; grep 'The cluster is protected.' doctor.txt"
        ))
        .map(drop)
}
