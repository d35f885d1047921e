//! Checks the standbys' replication lag, and detects a failover.

use standby::Shortage;

use super::{CheckResults, Cluster, Node};
use crate::Severity::{Critical, Info, Warning};
use crate::state::{LAG_SECONDS_METRIC, MAX_STALENESS_METRIC, Member, is_fenced};
use crate::text::format_duration;
use crate::thresholds::STANDBY_LAG_SECONDS_MAX;

const OUT_OF_SPACE_METRIC: &str = "etcd_server_standby_out_of_space";
const LAG_REVISIONS_METRIC: &str = "etcd_server_standby_lag_revisions";

/// The first advice wherever two clusters are found, since the one that was examined may be the
/// outdated one.
pub(super) const FAILOVER_ADVICE: &str = "# After a takeover, the former standbys have the live data. Change nothing before you have asked them with etcdctl standby status; see docs/operate/standby.md#failback-when-the-primary-site-returns.";

/// Reports the members that have learned of a failover from their cluster.
pub(super) fn check_fenced(cluster: &Cluster<'_>, results: &mut CheckResults) {
    let superseded = cluster
        .reachable
        .iter()
        .filter(|candidate| candidate.last.metrics.as_ref().is_ok_and(is_fenced));
    let mut names: Vec<String> = superseded.map(|node| node.name()).collect();
    if names.is_empty() {
        let superseded = cluster.state.endpoints.iter().filter(|endpoint| endpoint.is_fenced);
        names.extend(superseded.map(|endpoint| endpoint.url.clone()));
    }
    if !names.is_empty() {
        results.add_finding(
            Critical,
            "another cluster has taken over from this one",
            names.iter().map(|name| format!("{name} has learned of it, and its log has the new cluster's id")),
            [
                FAILOVER_ADVICE,
                "# Give clients the endpoints of the new cluster. To keep this cluster instead, follow 'If something goes wrong' in docs/operate/standby.md.",
            ],
        );
    }
}

/// Reports the loss of the primary site: only standbys respond, and none of them is current.
/// Returns whether that is so.
pub(super) fn check_primary_site_lost(cluster: &Cluster<'_>, results: &mut CheckResults) -> bool {
    let is_isolated_standby = |node: &Node<'_>| {
        is_standby(node.member) == Some(true)
            && (node.last.status.leader == 0 || value(*node, LAG_REVISIONS_METRIC).is_none())
    };
    let is_lost =
        !cluster.reachable.is_empty() && cluster.reachable.iter().all(is_isolated_standby);
    if is_lost {
        results.add_finding(
            Critical,
            "no voter answers, and the standbys are cut off",
            cluster.reachable.iter().map(|node| format!("{} hears from no leader", node.name())),
            ["# Start the voters, or repair the link. Only if their site is gone, take over as in docs/operate/standby.md#failover."],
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
    Some(metrics.number(LAG_SECONDS_METRIC).is_some())
}

/// Whether a member is a standby, which raises no NOSPACE.
pub(super) fn is_quota_exempt_standby(node: Node<'_>) -> bool {
    is_standby(node.member) == Some(true)
}

pub(super) fn lag(cluster: &Cluster<'_>, node: Node<'_>, results: &mut CheckResults) {
    let lag_seconds = value(node, LAG_SECONDS_METRIC);
    let lag_time = lag_seconds.map_or("an unknown time".to_owned(), |lag_seconds| {
        format!("up to {}", format_duration((lag_seconds as i64).saturating_add(1)))
    });
    let lag_revisions = lag_revisions(cluster, node)
        .map_or("an unknown number of".to_owned(), |count| count.to_string());
    let summary =
        format!("the standby {} is {lag_revisions} revisions and {lag_time} behind", node.name());
    let status_command = node.command("standby status");
    if let Some(shortage) = shortage(node) {
        let advice = format!("# {}. To check it:", shortage.advice());
        let title = format!("the standby {} has no space", node.name());
        results.add_finding(Warning, title, [shortage.to_string()], [&advice, &status_command]);
    }
    let is_serving = lag_seconds.is_some() && lag_seconds <= value(node, MAX_STALENESS_METRIC);
    if is_serving && lag_seconds <= Some(STANDBY_LAG_SECONDS_MAX) {
        let evidence = ["it is within --standby-max-staleness"];
        return results.add_finding(Info, summary, evidence, ["# To follow it:", &status_command]);
    }
    results.add_finding(
        Warning,
        summary,
        [match is_serving {
            true => "a takeover would lose what it lacks",
            false => "it refuses to answer from its own data, and a takeover would lose what it lacks",
        }],
        ["# Check its link to the voters, and its disk. If the first site is gone, see docs/operate/standby.md#failover.", &status_command],
    );
}

fn shortage(node: Node<'_>) -> Option<Shortage> {
    let mut series = node.last.metrics.as_ref().ok()?.series(OUT_OF_SPACE_METRIC);
    let (raised, _) = series.find(|(_, value)| *value > 0.0)?;
    Shortage::ALL.into_iter().find(|shortage| raised.label("cause") == Some(shortage.label()))
}

/// The revisions that the standby lacks. Without a voter that is ahead of it, only the standby can
/// say that there are none.
fn lag_revisions(cluster: &Cluster<'_>, node: Node<'_>) -> Option<i64> {
    if let Some(voter) = cluster.most_applied()
        && voter.last.revision() > node.last.revision()
    {
        return Some(voter.last.revision().saturating_sub(node.last.revision()));
    }
    value(node, LAG_REVISIONS_METRIC).map(|count| count as i64)
}

fn value(node: Node<'_>, name: &str) -> Option<f64> {
    node.last.metrics.as_ref().ok()?.value(name).filter(|value| value.is_finite())
}
