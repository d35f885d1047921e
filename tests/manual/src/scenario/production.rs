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
const UPDATE_ADDRESS: &str = "5. Update the address";
/// All machines see this directory.
const STORE: &str = "/run/homes/store";
const OWN_VALUES: [(&str, &str); 2] = [TEMPLATE, ("s3://bucket/etcd", STORE)];
/// The skipped findings depend on this machine's load.
const DOCTOR: &str = "etcdctl doctor --skip disk,network,elections,lag";
/// Writes during all later steps, and lists the keys whose writes were acknowledged.
const WRITER: &str = "while sleep 0.3; do
    . ./admin.env
    key=/writer/$((++n))
    if etcdctl --command-timeout 2s put $key value; then echo $key >> acknowledged; fi
done";

pub(super) fn set_up(reader: &mut Reader<'_>, machines: &Machines) -> Result {
    machines.recreate(WORKSTATION)?;
    reader.open_shell()?;
    for name in MEMBERS {
        machines.recreate(name)?;
        machines.downgrade(name)?;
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
    machines.admin("ETCDCTL_CERT=app.crt ETCDCTL_KEY=app.key etcdctl get greeting")?;
    machines.admin(&format!("setsid --fork bash -c '{WRITER}' > writer.log 2>&1")).map(drop)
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

/// Installs the new programs on one machine after the other.
pub(super) fn upgrade(_: &mut Reader<'_>, machines: &Machines) -> Result {
    let version = machines.admin("etcd --version")?;
    for (number, name) in (1..).zip(MEMBERS) {
        machines.upgrade(name)?;
        let running = machines.run(name, "sudo /proc/$(cat /run/etcd.pid)/exe --version")?;
        contains(&running, &version)?;
        machines.eventually(&format!(
            "curl -fs 'http://10.0.0.{number}:2381/readyz?include=redundancy'
            etcdctl endpoint health --cluster"
        ))?;
    }
    check_backup(machines, "upgraded")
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
    restore_at(reader, machines, "2")?;
    contains(&machines.admin("etcdctl get greeting --print-value-only")?, "hello")?;
    check_backup(machines, "restored")
}

/// Returns to a point that the backup has recorded since the first restore.
pub(super) fn restore_again(reader: &mut Reader<'_>, machines: &Machines) -> Result {
    let revision = machines.admin("etcdctl get restored -w json | jq .kvs[0].mod_revision")?;
    machines.admin("etcdctl del restored")?;
    for name in MEMBERS {
        machines.run(name, "sudo systemctl stop etcd")?;
    }
    reader.follow(RUNBOOKS, PREREQUISITES)?;
    restore_at(reader, machines, revision.trim())?;
    contains(&machines.admin("etcdctl get restored --print-value-only")?, "backed-up")?;
    check_backup(machines, "restored-again")
}

fn restore_at(reader: &mut Reader<'_>, machines: &Machines, revision: &str) -> Result {
    restore_and_join(reader, machines, &format!("etcd-backup restore --at {revision}"))?;
    for name in MEMBERS {
        machines.run(name, "sudo sed -i /^ETCD_JOIN=/d /etc/default/etcd")?;
    }
    forget_writes(machines)
}

/// Follows a runbook that says that it loses the latest writes.
fn forget_writes(machines: &Machines) -> Result {
    machines.admin(": > acknowledged").map(drop)
}

/// The members heal themselves, which must not get in the way of the runbook.
pub(super) fn lose_quorum(reader: &mut Reader<'_>, machines: &Machines) -> Result {
    machines.crash("m2")?;
    machines.crash("m3")?;
    reader.follow(RUNBOOKS, PREREQUISITES)?;
    recover_quorum(reader, machines, ["10.0.0.1", "10.0.0.2", "10.0.0.3"])?;
    check_backup(machines, "forced")
}

/// Rebuilds the cluster from m1. The members have these addresses.
fn recover_quorum(reader: &mut Reader<'_>, machines: &Machines, addresses: [&str; 3]) -> Result {
    let survivor = [("10.0.0.1", addresses[0])];
    reader.follow_with("incidents/quorum.md", "Recover from quorum loss (no leader)", &survivor)?;
    for (name, address) in MEMBERS.into_iter().zip(addresses).skip(1) {
        for step in JOIN {
            reader.follow_with(REPLACE, step, &[("m3", name), ("10.0.0.3", address)])?;
        }
    }
    forget_writes(machines)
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
    reader.follow(REPLACE, UPDATE_ADDRESS)?;

    for name in MEMBERS {
        machines.run(name, "grep -F //10.0.0.3: /etc/default/etcd && exit 1; true")?;
    }
    machines.eventually(
        "etcdctl endpoint status -w json | jq -e 'length == 3 and all(.Status.dbSizeQuota == 8589934592)'
        curl -sS --fail http://10.0.0.4:2382/health",
    )?;
    check_backup(machines, "replaced")
}

/// The network renumbers all machines while their members run.
pub(super) fn change_all_addresses(reader: &mut Reader<'_>, machines: &Machines) -> Result {
    let old = ["10.0.0.1", "10.0.0.2", "10.0.0.4"];
    let new = ["10.0.0.21", "10.0.0.22", "10.0.0.24"];
    for (name, address) in MEMBERS.into_iter().zip(new) {
        machines.change_address(name, address)?;
    }
    reader.run_in_shell("sed -i 's/10.0.0./&2/g' members admin.env")?;
    reader.follow(RUNBOOKS, PREREQUISITES)?;
    reader.follow(SETUP, CERTIFICATES)?;
    for (old, new) in old.into_iter().zip(new) {
        let change = format!("{old}:|//{new}");
        reader.follow_with(REPLACE, UPDATE_ADDRESS, &[("10.0.0.3:|//10.0.0.4", &change)])?;
    }
    for name in &MEMBERS[1..] {
        machines.run(name, "sudo systemctl stop etcd")?;
    }
    recover_quorum(reader, machines, new)?;
    contains(&machines.admin("etcdctl get replaced --print-value-only")?, "backed-up")?;
    check_backup(machines, "renumbered")
}

/// Checks that the writer goes on and has lost nothing, that a new write to `key` can be restored,
/// and that the cluster is protected.
fn check_backup(machines: &Machines, key: &str) -> Result {
    let count = machines.admin("touch acknowledged; wc -l < acknowledged")?;
    machines.eventually(&format!("test $(wc -l < acknowledged) -gt {}", count.trim()))?;
    machines.admin(
        "sort acknowledged > expected
        etcdctl get /writer/ --prefix --keys-only | sort > found
        if comm -23 expected found | grep .; then exit 1; fi",
    )?;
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
