//! The releases of the members, and the version of the cluster.

use std::collections::BTreeSet;

use super::{Cluster, Sheet};
use crate::Severity::{Info, Warning};

/// These releases can lose applied entries when they are killed, after which the member's data differs from the others'.
const INCONSISTENT: [&str; 3] = ["3.5.0", "3.5.1", "3.5.2"];

pub(super) fn versions(cluster: &Cluster<'_>, sheet: &mut Sheet) {
    let releases = || cluster.seen.iter().map(|seen| (seen, seen.last.status.version.as_str()));
    let evidence = |wanted: fn(&str) -> bool| {
        let chosen = releases().filter(|(_, release)| wanted(release));
        chosen.map(|(seen, release)| format!("{} runs {release}", seen.name())).collect::<Vec<_>>()
    };
    let unsafe_members = evidence(|release| INCONSISTENT.contains(&release));
    if !unsafe_members.is_empty() {
        sheet.find(
            Warning,
            "etcd 3.5.0 to 3.5.2 can lose writes on a member that is killed",
            unsafe_members,
            ["# Replace these members one at a time by a later release."],
        );
    }
    let voters = releases().filter(|(seen, _)| !seen.member.entry.is_learner);
    let distinct: BTreeSet<&str> = voters.map(|(_, release)| release).collect();
    let minors: BTreeSet<_> = distinct.iter().map(|release| minor(release)).collect();
    if distinct.len() > 1 {
        sheet.find(
            if minors.len() > 1 { Warning } else { Info },
            "the voters run different releases",
            evidence(|_| true),
            ["# Finish the upgrade or the rollback, one member at a time."],
        );
    }
    let Some(newest) = cluster.newest() else { return };
    if let Some(downgrade) = newest.last.status.downgrade_info.as_ref().filter(|it| it.enabled) {
        sheet.find(
            Warning,
            "a downgrade is enabled, and not finished",
            [format!("its target is {}", downgrade.target_version)],
            [
                "# Replace each member by that release, or else:".to_owned(),
                newest.command("downgrade cancel"),
            ],
        );
        return;
    }
    let Some(metrics) = newest.metrics(sheet) else { return };
    let Some(version) = metrics.text("etcd_cluster_version", "cluster_version") else {
        return sheet.fail_for(newest.member, "it reports no version of the cluster");
    };
    let are_all_newer = cluster.seen.len() == cluster.members.len()
        && releases().all(|(_, release)| minor(release) > minor(version));
    if are_all_newer {
        sheet.find(
            Info,
            format!("the cluster's version is {version}, below the release of each member"),
            evidence(|_| true),
            ["# If --max-cluster-version holds it, remove that setting once the way back is not needed any more."],
        );
    }
}

/// The first two numbers of a version.
fn minor(version: &str) -> Option<(u64, u64)> {
    let mut numbers = version.split('.').map(|number| number.parse().ok());
    numbers.next()?.zip(numbers.next()?)
}
