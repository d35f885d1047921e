//! The sizes of the databases, and what makes them grow.

use std::collections::BTreeSet;

use super::quotas::retention;
use super::standby::is_quota_exempt_standby;
use super::{CheckResults, Cluster, Node};
use crate::Severity::{Critical, Info, Warning};
use crate::forecast::{Forecast, Size, SizeHistory};
use crate::no_space::SpaceStatus;
use crate::state::Sample;
use crate::text::{DAY, MINUTE, format_duration, size};
use crate::thresholds::{
    DISK_FREE_BYTES_MIN, FORECAST_SECONDS, FRAGMENTED_BYTES_MIN, FRAGMENTED_PERCENT,
    FRAGMENTED_QUOTA_DIVISOR, QUOTA_CRITICAL_PERCENT, QUOTA_WARNING_PERCENT,
};

/// With compaction, usage rises and falls periodically, and the observation sees only one slope. So
/// growth counts only if the next compaction may come too late.
const HORIZON_WITH_COMPACTIONS: i64 = 15 * MINUTE;

/// A disk stays full while its free space and the unused part of the database are less than this
/// together.
const DISK_SPACE_MIN: i64 = 48_000_000;

/// A shorter history is not worth a compaction.
const HISTORY_REVISIONS_MIN: i64 = 10_000;
/// Compaction is considered stalled if none has run for this long.
const COMPACTION_AGE_MAX: i64 = 7 * DAY;
/// The revisions that a suggested compaction keeps, for watchers that are a little behind.
const RETAINED_REVISIONS: i64 = 1000;
const COMPACT_REVISION_METRIC: &str = "etcd_debugging_mvcc_compact_revision";

const QUOTA_METRIC: &str = "etcd_server_quota_backend_bytes";

const QUOTA_ADVICE: &str = "# Delete the keys that are not needed, or raise --quota-backend-bytes. This drops all history:";
const STALE_ALARM_ADVICE: &str = "# The alarm is left over from a former member, as after a restore. If it returns, run the doctor again.";
/// The prompt of a command inside `$(...)` cannot be seen.
const PASSWORD_ADVICE: &str =
    "# If you log in with a password that is in no variable, export ETCDCTL_PASSWORD first.";
const DEFRAG_ADVICE: &str = "# One member at a time: etcd serves no requests while it defragments.";

/// `None` if the member has no quota, or it is not known.
fn quota_of(node: Node<'_>, results: &mut CheckResults) -> Option<i64> {
    // The status has it from 3.6 on, and in some releases only if it was set.
    let quota = match node.last.status.db_size_quota {
        0 => node.number(QUOTA_METRIC, results)?,
        quota => quota,
    };
    if quota > 0 { Some(quota) } else { None }
}

pub(super) fn describe_db_size(node: Node<'_>) -> String {
    let status = &node.last.status;
    format!(
        "{}: {}, of which {} in use",
        node.name(),
        size(status.db_size),
        size(status.db_size_in_use)
    )
}

fn defrag_remedy(node: Node<'_>) -> String {
    let is_etcd = node.last.is_quorate() == Some(false);
    if is_etcd && node.member.entry.is_learner {
        return format!(
            "# A learner of etcd refuses to defragment. Stop {}, run etcdutl defrag --data-dir DATA-DIR there, and start it again.",
            node.name()
        );
    }
    node.slow_command("defrag")
}

/// Drops all history. The command fetches the revision when it runs, so that it also covers keys
/// that were deleted after the report.
fn compact_all_remedy(node: Node<'_>) -> String {
    let get_command = node.command("get any-key");
    node.slow_command(&format!(
        r#"compaction --physical "$(ETCDCTL_WRITE_OUT=fields {get_command} | sed -n 's/^"Revision" : //p')""#
    ))
}

/// The steps that make all databases as small as they can be, after a line of advice.
fn steps_to_free_space(cluster: &Cluster<'_>, advice: &str) -> Vec<String> {
    let mut steps = vec![advice.to_owned(), PASSWORD_ADVICE.to_owned()];
    steps.extend(cluster.most_applied().map(compact_all_remedy));
    steps.push("# If that revision has been compacted already, there is no history to drop. Go on, but if no file shrinks, only deleting keys or a higher quota helps: see docs/incidents/nospace.md.".to_owned());
    steps.push(DEFRAG_ADVICE.to_owned());
    let mut members = cluster.reachable.clone();
    members.sort_by_key(|node| node.last.status.leader == node.member.entry.id);
    steps.extend(members.into_iter().map(defrag_remedy));
    steps
}

/// The free bytes of a member's disk, if auto-free counts it as full.
fn free_bytes_if_disk_full(node: Node<'_>) -> Option<i64> {
    let space = SpaceStatus::of(&node.last.status, node.last.metrics.as_ref().ok());
    if space.is_disk_full { space.free } else { None }
}

/// The same for a member without auto-free, which exits instead of raising an alarm.
fn free_bytes_if_about_to_exit(node: Node<'_>) -> Option<i64> {
    let metrics = node.last.metrics.as_ref().ok().filter(|metrics| retention(metrics).is_none())?;
    let free = metrics.value("etcd_server_disk_available_bytes")?;
    (free < DISK_FREE_BYTES_MIN as f64).then_some(free as i64)
}

pub(super) fn disk(node: Node<'_>, results: &mut CheckResults) {
    if let Some(free) = free_bytes_if_disk_full(node).or(free_bytes_if_about_to_exit(node)) {
        results.add_finding(
            Critical,
            format!("the disk of {} is full", node.name()),
            [format!("{} are free", size(free)), describe_db_size(node)],
            ["# Enlarge the disk, or delete other files from it."],
        );
    }
}

/// The complete remedy for these members' NOSPACE alarm, if one of them has a full disk. It does
/// not disarm the alarm: writes would use up the remaining free space, and raise it again.
pub(super) fn disk_alarm_remedy(cluster: &Cluster<'_>, ids: &BTreeSet<u64>) -> Option<Vec<String>> {
    let mut steps = Vec::new();
    let mut can_compaction_help = false;
    for node in cluster.reachable.iter().filter(|node| ids.contains(&node.member.entry.id)) {
        let Some(free) = free_bytes_if_disk_full(*node) else { continue };
        steps.push(format!(
            "# The disk of {} has only {} free. Enlarge it, or delete other files from it. A higher quota does not help.",
            node.name(),
            size(free)
        ));
        can_compaction_help |= free.saturating_add(node.last.status.db_size) >= DISK_SPACE_MIN;
    }
    if steps.is_empty() {
        return None;
    }
    if can_compaction_help {
        let advice = "# If the database fills the disk, delete the keys that are not needed. This drops all history:";
        steps.extend(steps_to_free_space(cluster, advice));
        steps.push("# A defragmentation gives up if a copy of the remaining data does not fit on the disk.".to_owned());
    }
    steps.push("# A member clears its alarm by itself when its disk has room. If an alarm stays, run the doctor again.".to_owned());
    Some(steps)
}

/// The steps to take before these members' NOSPACE alarm can be disarmed. If all reachable members
/// already free space automatically, manual steps cannot help a member that is down.
pub(super) fn quota_alarm_remedy(cluster: &Cluster<'_>, ids: &BTreeSet<u64>) -> Vec<String> {
    // The ID 0 stands for the whole cluster.
    let is_removed =
        |id: &u64| *id != 0 && cluster.members.iter().all(|member| member.entry.id != *id);
    if ids.iter().all(is_removed) {
        return vec![STALE_ALARM_ADVICE.to_owned()];
    }
    let has_auto_free = |node: &Node<'_>| {
        node.last.metrics.as_ref().is_ok_and(|metrics| retention(metrics).is_some())
    };
    if !cluster.reachable.iter().all(has_auto_free) {
        return steps_to_free_space(cluster, QUOTA_ADVICE);
    }
    if !cluster.reachable.iter().any(|node| ids.contains(&node.member.entry.id)) {
        return vec!["# Only members that do not answer have it. Start them with --auto-free-retention, or remove them. To write until then:".to_owned()];
    }
    let wait_advice = "# The members free space by themselves, and their logs say what is in the way. If that takes too long:";
    [wait_advice.to_owned()].into_iter().chain(steps_to_free_space(cluster, QUOTA_ADVICE)).collect()
}

pub(super) fn quota(cluster: &Cluster<'_>, results: &mut CheckResults) {
    let member_quotas =
        cluster.reachable.iter().filter_map(|node| Some((*node, quota_of(*node, results)?)));
    let (standbys, quotas): (Vec<_>, Vec<_>) =
        member_quotas.partition(|(node, _)| is_quota_exempt_standby(*node));
    let percent =
        |(node, quota): &(Node<'_>, i64)| node.last.status.db_size.saturating_mul(100) / quota;
    if let Some(max_percent) =
        quotas.iter().map(percent).max().filter(|max_percent| *max_percent >= QUOTA_WARNING_PERCENT)
    {
        results.add_finding(
            if max_percent >= QUOTA_CRITICAL_PERCENT { Critical } else { Warning },
            format!("a database takes {max_percent}% of its quota"),
            quotas.iter().map(|(node, quota)| {
                format!("{}; quota {}", describe_db_size(*node), size(*quota))
            }),
            steps_to_free_space(cluster, QUOTA_ADVICE),
        );
    }
    let max_quota = quotas.iter().map(|(_, quota)| *quota).max().unwrap_or_default();
    if quotas.iter().any(|(_, quota)| *quota != max_quota) {
        results.add_finding(
            Warning,
            "the members have different quotas, and the smallest stops writes for all",
            quotas.iter().map(|(node, quota)| format!("{}: {quota} bytes", node.name())),
            [format!("# Give each member --quota-backend-bytes={max_quota}.")],
        );
    }
    for (node, quota) in standbys {
        standby_quota(node, quota, max_quota, results);
    }
    super::quotas::check(cluster, results);
}

/// A standby's quota is no reason to drop the cluster's history.
fn standby_quota(node: Node<'_>, quota: i64, voters_quota: i64, results: &mut CheckResults) {
    let name = node.name();
    let percent = node.last.status.db_size.saturating_mul(100) / quota;
    let evidence = [
        format!("{}; quota {}", describe_db_size(node), size(quota)),
        "this quota stops no writes until a move or a takeover".to_owned(),
    ];
    if quota < voters_quota {
        let summary = format!("the standby {name} has a smaller quota than the voters");
        let advice = format!("# Give {name} --quota-backend-bytes={voters_quota}.");
        results.add_finding(Warning, summary, evidence, [advice]);
    } else if percent >= QUOTA_WARNING_PERCENT {
        let summary = format!("the database of the standby {name} takes {percent}% of its quota");
        let advice = format!("# Raise --quota-backend-bytes on {name}, or defragment it:");
        results.add_finding(Warning, summary, evidence, [advice, defrag_remedy(node)]);
    }
}

/// The forecast from the caller's longer observation, or else from the doctor's two samples.
fn forecast_of(node: Node<'_>, quota: i64) -> Option<Forecast> {
    let at = |time, Sample { status, .. }: &Sample| Size {
        time,
        size: status.db_size,
        in_use: status.db_size_in_use,
    };
    let own =
        SizeHistory([at(0.0, &node.first), at(node.elapsed.as_secs_f64(), &node.last)].into());
    let longer = node.options.size_histories.get(&node.member.entry.id);
    longer.into_iter().chain([&own]).find_map(|history| history.forecast(Some(quota)))
}

pub(super) fn forecast(cluster: &Cluster<'_>, results: &mut CheckResults) {
    let forecasts = cluster
        .reachable
        .iter()
        .filter(|node| !is_quota_exempt_standby(**node))
        .filter_map(|node| {
            let quota = quota_of(*node, results)?;
            let forecast = forecast_of(*node, quota)?;
            let seconds_to_quota = forecast.seconds_to_quota? as i64;
            let is_compacted = node.number(COMPACT_REVISION_METRIC, results)? > 0;
            let horizon = if is_compacted { HORIZON_WITH_COMPACTIONS } else { FORECAST_SECONDS };
            let evidence = format!(
                "{}; quota {}; grew by {} in {:.1} s",
                describe_db_size(*node),
                size(quota),
                size((forecast.bytes_per_second * forecast.observed_seconds).round() as i64),
                forecast.observed_seconds
            );
            if seconds_to_quota < horizon { Some((seconds_to_quota, evidence)) } else { None }
        });
    let forecasts: Vec<(i64, String)> = forecasts.collect();
    if let Some(seconds_to_quota) =
        forecasts.iter().map(|(seconds_to_quota, _)| *seconds_to_quota).min()
    {
        results.add_finding(
            Warning,
            format!("at its present growth, a database reaches its quota in {}", format_duration(seconds_to_quota)),
            forecasts.iter().map(|(_, evidence)| evidence),
            [
                "# Stop the writer, compact more often, or raise --quota-backend-bytes. To see what fills it:".to_owned(),
                cluster.command("usage"),
            ],
        );
    }
}

pub(super) fn fragmentation(cluster: &Cluster<'_>, results: &mut CheckResults) {
    for node in &cluster.reachable {
        let status = &node.last.status;
        let free = status.db_size.saturating_sub(status.db_size_in_use);
        if free.saturating_mul(100) <= status.db_size.saturating_mul(FRAGMENTED_PERCENT) {
            continue;
        }
        let threshold = quota_of(*node, results).map_or(FRAGMENTED_BYTES_MIN, |quota| {
            FRAGMENTED_BYTES_MIN.min(quota / FRAGMENTED_QUOTA_DIVISOR)
        });
        if free >= threshold {
            results.add_finding(
                Warning,
                format!("most of the database of {} is free space", node.name()),
                [describe_db_size(*node)],
                [DEFRAG_ADVICE.to_owned(), defrag_remedy(*node)],
            );
        }
    }
}

pub(super) fn compaction(cluster: &Cluster<'_>, results: &mut CheckResults) {
    let Some(node) = cluster.most_applied() else { return };
    let Some(compact_revision) = node.number(COMPACT_REVISION_METRIC, results) else { return };
    let Some(key_count) = node.number("etcd_debugging_mvcc_keys_total", results) else { return };
    let revision = node.last.revision();
    let history_revisions = revision.saturating_sub(compact_revision.max(0));
    if history_revisions < HISTORY_REVISIONS_MIN.max(key_count.saturating_mul(2)) {
        return;
    }
    let Some(uptime) = node.uptime(cluster.now, results) else { return };
    let (severity, summary) = if compact_revision <= 0 {
        // The first automatic compaction of a new cluster may still come.
        (if uptime < DAY { Info } else { Warning }, "the history was never compacted".to_owned())
    } else {
        match time_without_compaction(node, uptime, cluster.now) {
            Some(age @ COMPACTION_AGE_MAX..) => {
                (Warning, format!("the history was not compacted for {}", format_duration(age)))
            }
            _ => return,
        }
    };
    results.add_finding(
        severity,
        summary,
        [format!("{history_revisions} revisions are kept for {key_count} keys"), describe_db_size(node)],
        [
            "# Start each member with --auto-compaction-retention=1h, unless a client compacts, as Kubernetes does. For now:".to_owned(),
            node.command(&format!("compaction {}", revision - RETAINED_REVISIONS)),
        ],
    );
}

/// The seconds since the last compaction, or since startup if there was none after it. etcd 3.4
/// reports only the latter.
fn time_without_compaction(node: Node<'_>, uptime: i64, now: i64) -> Option<i64> {
    let compaction_count =
        node.last.number("etcd_debugging_mvcc_db_compaction_total_duration_milliseconds_count");
    match node.last.number("etcd_debugging_mvcc_db_compaction_last") {
        Some(last_compacted_at @ 1..) => Some(now.saturating_sub(last_compacted_at)),
        _ if compaction_count == Some(0) => Some(uptime),
        _ => None,
    }
}
