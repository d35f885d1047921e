//! Checks for slow disks and networks, and their effects: leader elections and lag.

use metrics::Tail;

use super::{CheckResults, Cluster, ObservedMember, standby};
use crate::Severity::{self, Critical, Info, Warning};
use crate::text::{HOUR, span};

/// A disk latency histogram. The thresholds are bucket bounds, in seconds.
struct Operation {
    histogram: &'static str,
    name: &'static str,
    slow: f64,
}

/// An fsync is slow if it exceeds the default heartbeat interval.
const OPERATIONS: [Operation; 2] = [
    Operation {
        histogram: "etcd_disk_wal_fsync_duration_seconds",
        name: "syncs of the log",
        slow: 0.128,
    },
    Operation {
        histogram: "etcd_disk_backend_commit_duration_seconds",
        name: "commits of the database",
        slow: 0.256,
    },
];
/// An operation that exceeds the default election timeout can cause a leader election.
const STALLED: f64 = 1.024;
/// A disk is slow if more than one in a hundred operations are, and at least this many.
const SLOW_OPERATIONS_MIN: u64 = 5;

const ROUND_TRIPS: &str = "etcd_network_peer_round_trip_time_seconds";
/// The bucket nearest to the default heartbeat interval. A link is slow if more than one in ten
/// probes take longer.
const SLOW_ROUND_TRIP: f64 = 0.1024;

/// The leader changes too often if it has changed this many times, and more than once in an hour on
/// average.
const LEADER_CHANGES_MIN: i64 = 4;

/// A member lags if it lacks this many of the entries that were committed before the observation.
const LAG_ENTRIES_MIN: u64 = 100;

pub(super) fn disk(cluster: &Cluster<'_>, results: &mut CheckResults) {
    for seen in &cluster.seen {
        super::space::disk(*seen, results);
        dropped_log_lines(*seen, results);
        let slow: Vec<_> =
            OPERATIONS.iter().filter_map(|it| slowness(*seen, it, results)).collect();
        let Some(severity) = slow.iter().map(|(severity, _)| *severity).max() else { continue };
        let mut remedy = vec![format!(
            "# Give {} a faster disk, or one that no other program uses; --wal-dir puts the log on its own.",
            seen.name()
        )];
        let id = seen.member.entry.id;
        if seen.last.status.leader == id
            && let Some(fast) = fast_voter(cluster, results)
        {
            remedy.push(format!("# It leads. Until then, hand over to {}:", fast.name()));
            remedy.push(seen.command(&format!("move-leader {:x}", fast.member.entry.id)));
        }
        let summary = format!("the disk of {} is slow", seen.name());
        results.find(severity, summary, slow.iter().map(|(_, evidence)| evidence), remedy);
    }
}

/// A voter whose metrics show no slow disk.
fn fast_voter<'a>(cluster: &Cluster<'a>, results: &mut CheckResults) -> Option<ObservedMember<'a>> {
    cluster.seen.iter().copied().find(|seen| {
        !seen.member.entry.is_learner
            && seen.last.metrics.is_ok()
            && OPERATIONS.iter().all(|it| slowness(*seen, it, results).is_none())
    })
}

/// Warns only while lines are being dropped, because the counter stays until a restart. etcd has no
/// such metric.
fn dropped_log_lines(seen: ObservedMember<'_>, results: &mut CheckResults) {
    let [first, last] = [&seen.first, &seen.last]
        .map(|look| look.metrics.as_ref().ok()?.number("etcd_log_dropped_lines_total"));
    let Some(dropped @ 1..) = last else { return };
    results.find(
        if first.unwrap_or(dropped) < dropped { Warning } else { Info },
        format!("{} has dropped log lines", seen.name()),
        [format!("{dropped} lines since its start")],
        ["# Make room on the disk of its --log-outputs, or repair the program that reads its output."],
    );
}

/// Checks the observation window first, and then the whole uptime, which would mask a recent
/// slowdown.
fn slowness(
    seen: ObservedMember<'_>,
    operation: &Operation,
    results: &mut CheckResults,
) -> Option<(Severity, String)> {
    let Operation { histogram, name, slow } = *operation;
    let last = seen.metrics(results)?;
    let total = |bound| last.tail(histogram, bound, |_| true);
    match total(slow) {
        None => results.fail_for(seen.member, &format!("it has no metric {histogram}")),
        Some(Tail { all: 0, .. }) => {
            results.skip(&format!("{} has measured no {name}", seen.name()))
        }
        Some(_) => {}
    }
    let first = |bound| seen.first.metrics.as_ref().ok()?.tail(histogram, bound, |_| true);
    let recent = |bound| total(bound)?.since(first(bound)?);
    let cases = [
        (Critical, STALLED, recent(STALLED), "during the observation"),
        (Warning, slow, recent(slow), "during the observation"),
        (Warning, slow, total(slow), "since its start"),
    ];
    cases.into_iter().find_map(|(severity, bound, tail, when)| {
        let Tail { above, all } = tail?;
        // Only a few stalls fit into the observation window.
        let least = if severity == Critical { 2 } else { SLOW_OPERATIONS_MIN };
        let evidence =
            format!("{above} of {all} {name} {when} took more than {:.0} ms", bound * 1e3);
        (above >= least && above > all / 100).then_some((severity, evidence))
    })
}

pub(super) fn network(cluster: &Cluster<'_>, results: &mut CheckResults) {
    if cluster.members.len() == 1 {
        return results.skip("the only member has no peers");
    }
    let mut evidence = Vec::new();
    // Standbys are meant to be far away, and no write waits for them.
    let near = || cluster.seen.iter().filter(|it| standby::is_standby(it.member) != Some(true));
    for seen in near() {
        let Some(metrics) = seen.metrics(results) else { continue };
        for peer in near().filter(|it| it.member.entry.id != seen.member.entry.id) {
            let id = format!("{:x}", peer.member.entry.id);
            match metrics.tail(ROUND_TRIPS, SLOW_ROUND_TRIP, |it| it.label("To") == Some(&id)) {
                Some(Tail { above, all }) if above >= 2 && above > all / 10 => {
                    evidence.push(format!(
                        "{above} of {all} probes from {} to {} took more than {:.0} ms",
                        seen.name(),
                        peer.name(),
                        SLOW_ROUND_TRIP * 1e3
                    ))
                }
                Some(Tail { all: 1.., .. }) => {}
                _ => results.skip("a member has just started, and has measured no round trip yet"),
            }
        }
    }
    if !evidence.is_empty() {
        results.find(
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

pub(super) fn elections(cluster: &Cluster<'_>, results: &mut CheckResults) {
    let evidence = cluster.seen.iter().filter_map(|seen| {
        // The first leader after startup counts as a change.
        let changes =
            seen.number("etcd_server_leader_changes_seen_total", results)?.saturating_sub(1);
        if changes < LEADER_CHANGES_MIN {
            return None;
        }
        let uptime = seen.uptime(cluster.now, results)?;
        let evidence = format!("{} has seen {changes} changes in {}", seen.name(), span(uptime));
        (changes > uptime / HOUR).then_some(evidence)
    });
    let evidence: Vec<String> = evidence.collect();
    if !evidence.is_empty() {
        results.find(
            Warning,
            "the leader changes often",
            evidence,
            ["# Unless members were restarted, look for slow disks, slow links and busy machines, or raise --election-timeout."],
        );
    }
}

pub(super) fn lag(cluster: &Cluster<'_>, results: &mut CheckResults) {
    let committed = cluster.seen.iter().map(|seen| seen.first.status.raft_index).max().unwrap_or(0);
    for seen in &cluster.seen {
        if standby::is_standby(seen.member) == Some(true) {
            standby::lag(cluster, *seen, results);
            continue;
        }
        let applied = seen.last.status.raft_applied_index;
        let missing = committed.saturating_sub(applied);
        if missing >= LAG_ENTRIES_MIN {
            results.find(
                Warning,
                format!("{} is at least {missing} entries behind", seen.name()),
                [format!(
                    "it has applied entry {applied}, and entry {committed} was committed {:.1} s before",
                    seen.elapsed.as_secs_f64()
                )],
                [
                    "# A member that has just started catches up by itself. Otherwise check its disk and network. To follow it:".to_owned(),
                    seen.command("endpoint status"),
                ],
            );
        }
    }
}
