//! The steps for rolling.md and rollback.md. The setup's cluster is bootstrapped again
//! with etcd 3.5, which goes to our server and back.

use super::{bootstrap_cluster, check_cluster};
use crate::Result;
use crate::machines::{MEMBERS, Machines, WORKSTATION, contains};
use crate::reader::Reader;

const PAGE: &str = "migrate/rolling.md";
const ROLLBACK_PAGE: &str = "migrate/rollback.md";
const OURS: &str = "/usr/bin/etcd";
const ETCD_35: &str = "/usr/bin/etcd-3.5";
/// The first plan, of which the page shows only the end.
const PLAN: [&str; 16] = [
    "Cluster 7bf295af7743bf7, version 3.5",
    "│    1 │     m1 │ 63044e73c12f33cd │ follower │ etcd 3.5.37 │ to do │",
    "│    2 │     m2 │  fde9dd315b6d0b2 │ follower │ etcd 3.5.37 │ to do │",
    "│    3 │     m3 │ 26129ddf465384ed │   leader │ etcd 3.5.37 │ to do │",
    "ok      all members answer",
    "ok      all follow one leader",
    "ok      no alarm is raised",
    "ok      all have caught up",
    "ok      the hashes are equal",
    "ok      the lists of members are equal",
    "ok      users and roles have one revision",
    "ok      no shadow is left",
    "ok      the version is held",
    "unknown quorate accepts the settings",
    "- m1, m2, m3: the settings are in variables or a file",
    "with the same flags and --max-cluster-version=3.5.",
];

pub(super) fn set_up_etcd(reader: &mut Reader<'_>, machines: &Machines) -> Result {
    let etcd = crate::etcd_35()?;
    machines.recreate(WORKSTATION)?;
    for name in MEMBERS {
        machines.recreate(name)?;
        machines.install_package(name)?;
        machines.add_binary(name, &etcd, ETCD_35)?;
        select_binary(machines, name, ETCD_35)?;
    }
    reader.open_shell()?;
    bootstrap_cluster(reader, machines)?;
    // The rejected change stays in the log, which our server reads.
    let twice = "etcdctl member add m4 --learner --peer-urls=https://10.0.0.1:2380";
    machines
        .eventually(&format!("{{ {twice} 2>&1 || true; }} | grep 'Peer URLs already exists'"))?;
    expect_version(machines, "3.5")
}

pub(super) fn run_doctor_and_shadow(reader: &mut Reader<'_>, machines: &Machines) -> Result {
    reader.run_in_shell(". ./admin.env")?;
    // A busy machine can cause a warning of a slow disk or network.
    let allow_warnings = [("etcdctl doctor", "etcdctl doctor || test $? = 1")];
    contains(
        &reader.follow_with(PAGE, "1. Examine the cluster", &allow_warnings)?,
        "members, versions, alarms",
    )?;
    machines.admin("etcdutl snapshot status before-the-move.db")?;

    reader.follow(PAGE, "A certificate for the shadow")?;
    let short_duration = [("--work-dir", "--duration=1s --work-dir")];
    contains(
        &reader.follow_with(PAGE, "Start the shadow", &short_duration)?,
        "Removed the learner",
    )?;
    contains(&reader.follow(PAGE, "After a shadow was killed")?, "No shadow has left anything")?;
    check_cluster(machines)
}

pub(super) fn migrate_and_roll_back(reader: &mut Reader<'_>, machines: &Machines) -> Result {
    reader.run_in_shell(". ./admin.env")?;
    // The plan must put this leader last.
    machines
        .eventually("etcdctl move-leader $(etcdctl member list | grep ', m3, ' | cut -d, -f1)")?;
    let plan = reader.follow(PAGE, "Get the plan")?;
    PLAN.iter().try_for_each(|line| contains(&plan, line))?;
    replace_all(reader, machines)?;

    for _ in MEMBERS {
        let name = next_member(&reader.follow(ROLLBACK_PAGE, "Roll back to etcd")?)?;
        select_binary(machines, name, ETCD_35)?;
        machines.run(name, "sudo systemctl restart etcd")?;
    }
    contains(&reader.follow(ROLLBACK_PAGE, "Roll back to etcd")?, "Done: all members run etcd")?;
    check_cluster(machines)
}

pub(super) fn finalize_migration(reader: &mut Reader<'_>, machines: &Machines) -> Result {
    reader.run_in_shell(". ./admin.env")?;
    replace_all(reader, machines)?;
    for _ in MEMBERS {
        let name = next_member(&reader.follow(PAGE, "Plan the restarts")?)?;
        reader.follow_with(PAGE, "Restart a member", &[("m1", name)])?;
    }
    expect_version(machines, "3.7")?;
    check_cluster(machines)
}

fn replace_all(reader: &mut Reader<'_>, machines: &Machines) -> Result {
    let plan = || machines.admin("etcdctl migrate plan --wait=1m");
    for _ in MEMBERS {
        let name = next_member(&plan()?)?;
        select_binary(machines, name, OURS)?;
        reader.follow_with(PAGE, "Replace a member", &[("m1", name)])?;
        machines.run(name, "sudo systemctl restart etcd")?;
    }
    contains(&plan()?, "the way back to etcd 3.5 is open")?;
    check_cluster(machines)
}

/// Stands in for the installation of a package: the next start runs this program.
fn select_binary(machines: &Machines, name: &str, binary: &str) -> Result {
    let edit = format!("s|^ExecStart=[^ ]*|ExecStart={binary}|");
    machines.run(name, &format!("sudo sed -i '{edit}' /lib/systemd/system/etcd.service")).map(drop)
}

fn next_member(plan: &str) -> Result<&'static str> {
    let is_next = |name: &&str| plan.contains(&format!("Next: stop {name} "));
    MEMBERS.into_iter().find(is_next).ok_or_else(|| format!("no member is next in:\n{plan}"))
}

fn expect_version(machines: &Machines, version: &str) -> Result {
    let get_version =
        "curl -sS --cacert ca.crt --cert root.crt --key root.key https://10.0.0.1:2379/version";
    machines
        .eventually(&format!("{get_version} | jq -e '.etcdcluster == \"{version}.0\"'"))
        .map(drop)
}
