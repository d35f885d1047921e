//! Checks the standbys' replication lag, and detects a failover.

use cluster::standby::Shortage;

use super::{CheckResults, Cluster, ObservedMember};
use crate::Severity::{Critical, Info, Warning};
use crate::facts::{LAG_BOUND, LAG_SECONDS, Member, knows_successor};
use crate::text::span;

const REVISIONS: &str = "etcd_server_standby_lag_revisions";

/// The first advice wherever two clusters are found, since the one that was examined may be the
/// outdated one.
pub(super) const AFTER_TAKEOVER: &str = "# After a takeover, the former standbys have the live data. Change nothing before you have asked them with etcdctl standby status; see docs/tasks/standby.md.";

/// Reports the members that have learned of a failover from their cluster.
pub(super) fn successor(cluster: &Cluster<'_>, results: &mut CheckResults) {
    let knowing =
        cluster.seen.iter().filter(|it| it.last.metrics.as_ref().is_ok_and(knows_successor));
    let mut names: Vec<String> = knowing.map(|seen| seen.name()).collect();
    if names.is_empty() {
        let knowing = cluster.facts.endpoints.iter().filter(|endpoint| endpoint.knows_successor);
        names.extend(knowing.map(|endpoint| endpoint.url.clone()));
    }
    if !names.is_empty() {
        results.find(
            Critical,
            "another cluster has taken over from this one",
            names.iter().map(|name| format!("{name} has learned of it, and its log has the new cluster's id")),
            [
                AFTER_TAKEOVER,
                "# Keep clients away from these members. After a drill, stop the members of the other cluster, and remove them from this one.",
            ],
        );
    }
}

/// Reports the loss of the primary site: only standbys respond, and none of them is current.
/// Returns whether that is so.
pub(super) fn lost_site(cluster: &Cluster<'_>, results: &mut CheckResults) -> bool {
    let is_cut_off = |seen: &ObservedMember<'_>| {
        is_standby(seen.member) == Some(true)
            && (seen.last.status.leader == 0 || value(*seen, REVISIONS).is_none())
    };
    let is_lost = !cluster.seen.is_empty() && cluster.seen.iter().all(is_cut_off);
    if is_lost {
        results.find(
            Critical,
            "no voter answers, and the standbys are cut off",
            cluster.seen.iter().map(|seen| format!("{} hears from no leader", seen.name())),
            ["# Start the voters, or repair the link. Only if their site is gone, take over as in docs/tasks/standby.md."],
        );
    }
    is_lost
}

/// Whether a member is a standby; `None` for a learner without metrics.
pub(super) fn is_standby(member: &Member) -> Option<bool> {
    if !member.entry.is_learner {
        return Some(false);
    }
    let metrics = member.observation.as_ref().ok()?.last.metrics.as_ref().ok()?;
    Some(metrics.number(LAG_SECONDS).is_some())
}

/// Whether a member is a standby that raises no NOSPACE. Those of earlier releases do, and lack
/// this metric.
pub(super) fn ignores_quota(seen: ObservedMember<'_>) -> bool {
    let Ok(metrics) = &seen.last.metrics else { return false };
    is_standby(seen.member) == Some(true) && metrics.series(Shortage::METRIC).next().is_some()
}

pub(super) fn lag(cluster: &Cluster<'_>, seen: ObservedMember<'_>, results: &mut CheckResults) {
    let seconds = value(seen, LAG_SECONDS);
    let time = seconds.map_or("an unknown time".to_owned(), |it| {
        format!("up to {}", span((it as i64).saturating_add(1)))
    });
    let revisions =
        revisions(cluster, seen).map_or("an unknown number of".to_owned(), |it| it.to_string());
    let summary = format!("the standby {} is {revisions} revisions and {time} behind", seen.name());
    let status = seen.command("standby status");
    if let Some(shortage) = shortage(seen) {
        let advice = format!("# {}. To check it:", shortage.advice());
        let title = format!("the standby {} has no space", seen.name());
        results.find(Warning, title, [shortage.to_string()], [&advice, &status]);
    }
    if seconds.is_some() && seconds <= value(seen, LAG_BOUND) {
        let evidence = ["it is within --standby-max-staleness"];
        return results.find(Info, summary, evidence, ["# To follow it:", &status]);
    }
    results.find(
        Warning,
        summary,
        ["it refuses to answer from its own data, and a takeover would lose what it lacks"],
        ["# Check its link to the voters, and its disk. If the first site is gone, see docs/tasks/standby.md.", &status],
    );
}

fn shortage(seen: ObservedMember<'_>) -> Option<Shortage> {
    let mut series = seen.last.metrics.as_ref().ok()?.series(Shortage::METRIC);
    let (raised, _) = series.find(|(_, value)| *value > 0.0)?;
    Shortage::ALL.into_iter().find(|it| raised.label("cause") == Some(it.label()))
}

/// The revisions that the standby lacks. Without a voter that is ahead of it, only the standby can
/// say that there are none.
fn revisions(cluster: &Cluster<'_>, seen: ObservedMember<'_>) -> Option<i64> {
    let revision =
        |seen: ObservedMember<'_>| seen.last.status.header.map_or(0, |header| header.revision);
    let measured = cluster.newest().map(|voter| revision(voter).saturating_sub(revision(seen)));
    measured.filter(|count| *count > 0).or(value(seen, REVISIONS).map(|count| count as i64))
}

fn value(seen: ObservedMember<'_>, name: &str) -> Option<f64> {
    seen.last.metrics.as_ref().ok()?.value(name).filter(|value| value.is_finite())
}
