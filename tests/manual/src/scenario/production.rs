//! The page on production, on new machines that share a directory for the backup.

use super::runbooks::restore_and_join;
use crate::Result;
use crate::machines::{MEMBERS, Machines, WORKSTATION, contains};
use crate::reader::Reader;

const PAGE: &str = "operate/production.md";
/// All machines see this directory.
const STORE: &str = "/run/homes/store";

pub(super) fn set_up(reader: &mut Reader<'_>, machines: &Machines) -> Result {
    machines.recreate(WORKSTATION)?;
    reader.open_shell()?;
    for name in MEMBERS {
        machines.recreate(name)?;
        machines.install_package(name)?;
    }
    machines.run("m1", &format!("sudo install -d -o etcd {STORE}"))?;
    let own_values = [("/usr/share/quorate", "contrib/systemd"), ("s3://bucket/etcd", STORE)];
    reader.follow_with(PAGE, "2. Make each member's files", &own_values)?;
    reader.follow(PAGE, "3. Start the members and the backup")?;
    reader.follow(PAGE, "4. Check the result")?;
    machines.eventually("grep 'and was verified' <(etcdctl doctor)")?;
    // The skipped findings depend on this machine's load.
    machines
        .expect("etcdctl doctor --skip disk,network,elections,lag", "The cluster is protected.")?;
    machines.eventually(&format!("sudo etcdutl backup get {STORE} greeting --at 2"))?;
    reader.follow(PAGE, "Try a restore").map(drop)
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
    let restore = format!("restore-prefix {STORE} later --at {} --apply", revision.trim());
    machines.eventually(&format!("sudo sh -c '. ./admin.env; etcdutl backup {restore}'"))?;
    contains(&machines.admin("etcdctl get later --print-value-only")?, "value")
}

/// Restores members that heal themselves, from the shared store.
pub(super) fn restore(reader: &mut Reader<'_>, machines: &Machines) -> Result {
    machines.admin("etcdctl del greeting")?;
    for name in MEMBERS {
        machines.run(name, "sudo systemctl stop etcd")?;
    }
    reader.follow("incidents/connect.md", "Before you begin")?;
    restore_and_join(reader, machines, &format!("backup restore {STORE} --at 2"))?;
    contains(&machines.admin("etcdctl get greeting --print-value-only")?, "hello")
}
