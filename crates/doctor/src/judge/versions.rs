//! The releases of the members, and the version of the cluster.

use std::collections::BTreeSet;

use super::{Cluster, Sheet};
use crate::Severity::{Critical, Info, Warning};
use crate::unsafe_releases;

pub(super) fn versions(cluster: &Cluster<'_>, sheet: &mut Sheet) {
    let releases = || cluster.seen.iter().map(|seen| (seen, seen.last.status.version.as_str()));
    let evidence = || releases().map(|(seen, release)| format!("{} runs {release}", seen.name()));
    let unsafe_lines = unsafe_releases(releases().map(|(seen, release)| (seen.name(), release)));
    if !unsafe_lines.is_empty() {
        sheet.find(
            if cluster.options.allow_unsafe_release { Info } else { Critical },
            "a release of etcd is not safe in a cluster with quorate",
            unsafe_lines,
            [
                "# This matters for a cluster that has, or will get, a member of quorate: their data can come to differ.",
                "# Upgrade these members one at a time, the leader last. To accept the risk instead, add --allow-unsafe-release.",
            ],
        );
    }
    if !cluster.facts.v2_keys.is_empty() {
        sheet.find(
            Warning,
            "the cluster has keys of the API v2, which neither quorate nor etcd 3.6 keeps",
            &cluster.facts.v2_keys,
            ["# Before a move, save those keys, and bring their clients to the API v3."],
        );
    }
    let voters = releases().filter(|(seen, _)| !seen.member.entry.is_learner);
    let distinct: BTreeSet<&str> = voters.map(|(_, release)| release).collect();
    let minors: BTreeSet<_> = distinct.iter().map(|release| minor(release)).collect();
    if distinct.len() > 1 {
        sheet.find(
            if minors.len() > 1 { Warning } else { Info },
            "the voters run different releases",
            evidence(),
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
    let Some(version) = metrics.texts("etcd_cluster_version", "cluster_version").next() else {
        return sheet.fail_for(newest.member, "it reports no version of the cluster");
    };
    let are_all_newer = cluster.seen.len() == cluster.members.len()
        && releases().all(|(_, release)| minor(release) > minor(version));
    if are_all_newer {
        sheet.find(
            Info,
            format!("the cluster's version is {version}, below the release of each member"),
            evidence(),
            ["# If --max-cluster-version holds it, remove that setting once the way back is not needed any more."],
        );
    }
}

/// The first two numbers of a version.
fn minor(version: &str) -> Option<(u64, u64)> {
    let mut numbers = version.split('.').map(|number| number.parse().ok());
    numbers.next()?.zip(numbers.next()?)
}
