//! Checks for slow disks and networks, and their effects: leader elections and lag.

use metrics::Tail;

use super::{CheckResults, Cluster, Node, standby};
use crate::Severity::{self, Critical, Info, Warning};
use crate::text::{HOUR, format_duration};
use crate::thresholds::{LEADER_CHANGES_AN_HOUR, SLOW_FSYNC_SECONDS};

/// A disk latency histogram. The thresholds are bucket bounds, in seconds.
struct DiskOperation {
    histogram: &'static str,
    name: &'static str,
    slow_seconds: f64,
}

const DISK_OPERATIONS: [DiskOperation; 2] = [
    DiskOperation {
        histogram: "etcd_disk_wal_fsync_duration_seconds",
        name: "syncs of the log",
        slow_seconds: SLOW_FSYNC_SECONDS,
    },
    DiskOperation {
        histogram: "etcd_disk_backend_commit_duration_seconds",
        name: "commits of the database",
        slow_seconds: 0.256,
    },
];
/// An operation that exceeds the default election timeout can cause a leader election.
const STALL_SECONDS: f64 = 1.024;
/// A disk is slow if more than one in a hundred operations are, and at least this many.
const SLOW_OPERATIONS_MIN: u64 = 5;

const PEER_RTT_METRIC: &str = "etcd_network_peer_round_trip_time_seconds";
/// The bucket nearest to the default heartbeat interval. A link is slow if more than one in ten
/// probes take longer.
const SLOW_RTT_SECONDS: f64 = 0.1024;

/// Has a series for each peer to which a member's large messages are lost. etcd has no such metric.
const BLACK_HOLE_METRIC: &str = "etcd_network_peer_black_hole";
const MTU_REMEDY: [&str; 2] = [
    "# Find the largest SIZE that passes with ping -M do -s SIZE PEER, between the members and from this host to them.",
    "# Then lower the MTU of the interfaces to SIZE plus 28. See docs/incidents/slow.md#large-messages-are-lost.",
];

/// A member lags if it lacks this many of the entries that were committed before the observation.
const LAG_ENTRIES_MIN: u64 = 100;

pub(super) fn disk(cluster: &Cluster<'_>, results: &mut CheckResults) {
    for node in &cluster.reachable {
        super::space::disk(*node, results);
        dropped_log_lines(*node, results);
        let slow_operations: Vec<_> = DISK_OPERATIONS
            .iter()
            .filter_map(|operation| check_latency(*node, operation, results))
            .collect();
        let Some(severity) = slow_operations.iter().map(|(severity, _)| *severity).max() else {
            continue;
        };
        let mut remedy = vec![format!(
            "# Give {} a faster disk, or one that no other program uses; --wal-dir puts the log on its own.",
            node.name()
        )];
        let id = node.member.entry.id;
        if node.last.status.leader == id
            && let Some(transferee) = fast_voter(cluster, results)
        {
            remedy.push(format!("# It leads. Until then, hand over to {}:", transferee.name()));
            remedy.push(node.command(&format!("move-leader {:x}", transferee.member.entry.id)));
        }
        let summary = format!("the disk of {} is slow", node.name());
        results.add_finding(
            severity,
            summary,
            slow_operations.iter().map(|(_, evidence)| evidence),
            remedy,
        );
    }
}

/// A voter whose metrics show no slow disk.
fn fast_voter<'a>(cluster: &Cluster<'a>, results: &mut CheckResults) -> Option<Node<'a>> {
    cluster.reachable_voters().find(|node| {
        node.last.metrics.is_ok()
            && DISK_OPERATIONS
                .iter()
                .all(|operation| check_latency(*node, operation, results).is_none())
    })
}

/// Warns only while lines are being dropped, because the counter stays until a restart. etcd has no
/// such metric.
fn dropped_log_lines(node: Node<'_>, results: &mut CheckResults) {
    let [first, last] =
        [&node.first, &node.last].map(|sample| sample.number("etcd_log_dropped_lines_total"));
    let Some(dropped @ 1..) = last else { return };
    results.add_finding(
        if first.unwrap_or(dropped) < dropped { Warning } else { Info },
        format!("{} has dropped log lines", node.name()),
        [format!("{dropped} lines since its start")],
        ["# Make room on the disk of its --log-outputs, or repair the program that reads its output."],
    );
}

/// Checks the observation window first, and then the whole uptime, which would mask a recent
/// slowdown.
fn check_latency(
    node: Node<'_>,
    operation: &DiskOperation,
    results: &mut CheckResults,
) -> Option<(Severity, String)> {
    let DiskOperation { histogram, name, slow_seconds } = *operation;
    let last_metrics = node.metrics(results)?;
    let since_startup = |bound| last_metrics.tail(histogram, bound, |_| true);
    match since_startup(slow_seconds) {
        None => results.fail_for(node.member, &format!("it has no metric {histogram}")),
        Some(Tail { all: 0, .. }) => {
            results.skip(&format!("{} has measured no {name}", node.name()))
        }
        Some(_) => {}
    }
    let at_first_sample =
        |bound| node.first.metrics.as_ref().ok()?.tail(histogram, bound, |_| true);
    let during_observation = |bound| since_startup(bound)?.since(at_first_sample(bound)?);
    let cases = [
        (Critical, STALL_SECONDS, during_observation(STALL_SECONDS), "during the observation"),
        (Warning, slow_seconds, during_observation(slow_seconds), "during the observation"),
        (Warning, slow_seconds, since_startup(slow_seconds), "since its start"),
    ];
    cases.into_iter().find_map(|(severity, bound, tail, when)| {
        let Tail { above, all } = tail?;
        // Only a few stalls fit into the observation window.
        let min_count = if severity == Critical { 2 } else { SLOW_OPERATIONS_MIN };
        let evidence =
            format!("{above} of {all} {name} {when} took more than {:.0} ms", bound * 1e3);
        if above >= min_count && above > all / 100 { Some((severity, evidence)) } else { None }
    })
}

pub(super) fn network(cluster: &Cluster<'_>, results: &mut CheckResults) {
    if cluster.members.len() == 1 {
        return results.skip("the only member has no peers");
    }
    black_holes(cluster, results);
    let mut evidence = Vec::new();
    // Standbys are meant to be far away, and no write waits for them.
    let non_standbys =
        || cluster.reachable.iter().filter(|other| standby::is_standby(other.member) != Some(true));
    for node in non_standbys() {
        let Some(metrics) = node.metrics(results) else { continue };
        for peer in non_standbys().filter(|peer| peer.member.entry.id != node.member.entry.id) {
            let id = format!("{:x}", peer.member.entry.id);
            match metrics
                .tail(PEER_RTT_METRIC, SLOW_RTT_SECONDS, |series| series.label("To") == Some(&id))
            {
                Some(Tail { above, all }) if above >= 2 && above > all / 10 => {
                    evidence.push(format!(
                        "{above} of {all} probes from {} to {} took more than {:.0} ms",
                        node.name(),
                        peer.name(),
                        SLOW_RTT_SECONDS * 1e3
                    ))
                }
                Some(Tail { all: 1.., .. }) => {}
                _ => results.skip("a member has just started, and has measured no round trip yet"),
            }
        }
    }
    if !evidence.is_empty() {
        results.add_finding(
            Warning,
            "round trips between members are slow",
            evidence,
            [
                "# Look for a saturated link or a busy machine. If the members are far apart, set --heartbeat-interval",
                "# on all of them to the round trip, and --election-timeout to ten times that. After that, use --skip=network.",
            ],
        );
    }
}

/// Reports the links on which a leader, or a former one, has found that large messages are lost.
/// The same black hole can hide that member's metrics from the doctor.
fn black_holes(cluster: &Cluster<'_>, results: &mut CheckResults) {
    let mut severity = Warning;
    let mut evidence = Vec::new();
    for node in &cluster.reachable {
        if [&node.first, &node.last]
            .iter()
            .all(|sample| sample.metrics.as_ref().is_err_and(|failure| failure.is_timeout))
        {
            results.add_finding(
                Warning,
                format!(
                    "large responses of {} do not reach this host, perhaps because of a wrong MTU at either end",
                    node.name()
                ),
                [format!(
                    "its status arrives from {}, but its metrics have timed out twice",
                    node.url
                )],
                MTU_REMEDY,
            );
        }
        let Ok(metrics) = &node.last.metrics else { continue };
        for id in metrics.texts(BLACK_HOLE_METRIC, "To") {
            let mut members = cluster.members.iter();
            let Some(peer) = members.find(|peer| format!("{:x}", peer.entry.id) == id) else {
                continue;
            };
            if !peer.entry.is_learner {
                severity = Critical;
            }
            evidence.push(format!(
                "small messages from {} have reached {} at {}, but large ones do not",
                node.name(),
                peer.name(),
                peer.entry.peer_urls.join(",")
            ));
        }
    }
    if !evidence.is_empty() {
        results.add_finding(
            severity,
            "large messages between members are lost, probably because of a wrong MTU",
            evidence,
            MTU_REMEDY,
        );
    }
}

pub(super) fn elections(cluster: &Cluster<'_>, results: &mut CheckResults) {
    let evidence = cluster.reachable.iter().filter_map(|node| {
        // The first leader after startup counts as a change.
        let leader_changes =
            node.number("etcd_server_leader_changes_seen_total", results)?.saturating_sub(1);
        if leader_changes < LEADER_CHANGES_AN_HOUR {
            return None;
        }
        let uptime = node.uptime(cluster.now, results)?;
        let evidence = format!(
            "{} has seen {leader_changes} changes in {}",
            node.name(),
            format_duration(uptime)
        );
        // The counter has no times, so only the average can show that an hour had so many.
        (leader_changes.saturating_mul(HOUR) / uptime.max(1) >= LEADER_CHANGES_AN_HOUR)
            .then_some(evidence)
    });
    let evidence: Vec<String> = evidence.collect();
    if !evidence.is_empty() {
        results.add_finding(
            Warning,
            "the leader changes often",
            evidence,
            ["# Unless members were restarted, look for slow disks, slow links and busy machines, or raise --election-timeout."],
        );
    }
}

pub(super) fn lag(cluster: &Cluster<'_>, results: &mut CheckResults) {
    let commit_index =
        cluster.reachable.iter().map(|node| node.first.status.raft_index).max().unwrap_or(0);
    for node in &cluster.reachable {
        if standby::is_standby(node.member) == Some(true) {
            standby::lag(cluster, *node, results);
            continue;
        }
        let applied_index = node.last.status.raft_applied_index;
        let entries_behind = commit_index.saturating_sub(applied_index);
        if entries_behind >= LAG_ENTRIES_MIN {
            results.add_finding(
                Warning,
                format!("{} is at least {entries_behind} entries behind", node.name()),
                [format!(
                    "it has applied entry {applied_index}, and entry {commit_index} was committed {:.1} s before",
                    node.elapsed.as_secs_f64()
                )],
                [
                    "# A member that has just started catches up by itself. Otherwise check its disk and network. To follow it:".to_owned(),
                    node.command("endpoint status"),
                ],
            );
        }
    }
}
