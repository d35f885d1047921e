//! The sizes of the databases, and what makes them grow.

use std::collections::BTreeSet;

use super::quotas::retention;
use super::standby::ignores_quota;
use super::{CheckResults, Cluster, ObservedMember};
use crate::Severity::{Critical, Info, Warning};
use crate::no_space::Fullness;
use crate::text::{DAY, MINUTE, size, span};

/// The percentages of the quota at which a database is too large.
const QUOTA_WARNING: i64 = 80;
const QUOTA_CRITICAL: i64 = 95;

/// Less growth during the observation is noise: the bytes in use vary by some pages with each
/// commit.
const GROWTH_BYTES_MIN: i64 = 1 << 20;
/// The forecast warns if the quota will be reached within this time. With compaction, usage rises
/// and falls periodically, so growth counts only if the next compaction may come too late.
const HORIZON: i64 = DAY;
const HORIZON_WITH_COMPACTIONS: i64 = 15 * MINUTE;

/// Less free space is not worth a defragmentation, unless it is a tenth of the quota.
const FREE_BYTES_MIN: i64 = 100 << 20;

/// A disk stays full while its free space and the unused part of the database are less than this
/// together.
const DISK_SPACE_MIN: i64 = 48_000_000;

/// A shorter history is not worth a compaction.
const HISTORY_MIN: i64 = 10_000;
/// Compaction is considered stalled if none has run for this long.
const COMPACTION_AGE_MAX: i64 = 7 * DAY;
/// The revisions that a suggested compaction keeps, for watchers that are a little behind.
const KEPT_REVISIONS: i64 = 1000;
const COMPACTED: &str = "etcd_debugging_mvcc_compact_revision";

const QUOTA: &str = "etcd_server_quota_backend_bytes";

const QUOTA_ADVICE: &str = "# Delete the keys that are not needed, or raise --quota-backend-bytes. This drops all history:";
const LEFT_OVER_ADVICE: &str = "# The alarm is left over from a former member, as after a restore. If it returns, run the doctor again.";
/// The prompt of a command inside `$(...)` cannot be seen.
const PASSWORD_ADVICE: &str =
    "# If you log in with a password that is in no variable, export ETCDCTL_PASSWORD first.";
const DEFRAG_ADVICE: &str = "# One member at a time: etcd serves no requests while it defragments.";

/// `None` if the member has no quota, or it is not known.
fn quota_of(seen: ObservedMember<'_>, results: &mut CheckResults) -> Option<i64> {
    // The status has it from 3.6 on, and in some releases only if it was set.
    let quota = match seen.last.status.db_size_quota {
        0 => seen.number(QUOTA, results)?,
        quota => quota,
    };
    (quota > 0).then_some(quota)
}

pub(super) fn sizes(seen: ObservedMember<'_>) -> String {
    let status = &seen.last.status;
    format!(
        "{}: {}, of which {} in use",
        seen.name(),
        size(status.db_size),
        size(status.db_size_in_use)
    )
}

fn defrag(seen: ObservedMember<'_>) -> String {
    let is_etcd = seen.last.metrics.as_ref().is_ok_and(|it| it.is_quorate() == Some(false));
    if is_etcd && seen.member.entry.is_learner {
        return format!(
            "# A learner of etcd refuses to defragment. Stop {}, run etcdutl defrag --data-dir DATA-DIR there, and start it again.",
            seen.name()
        );
    }
    seen.slow_command("defrag")
}

/// Drops all history. The command fetches the revision when it runs, so that it also covers keys
/// that were deleted after the report.
fn compact_all(seen: ObservedMember<'_>) -> String {
    let read = seen.command("get any-key");
    seen.slow_command(&format!(
        r#"compaction --physical "$(ETCDCTL_WRITE_OUT=fields {read} | sed -n 's/^"Revision" : //p')""#
    ))
}

/// The steps that make all databases as small as they can be, after a line of advice.
fn steps_to_free_space(cluster: &Cluster<'_>, advice: &str) -> Vec<String> {
    let mut steps = vec![advice.to_owned(), PASSWORD_ADVICE.to_owned()];
    steps.extend(cluster.newest().map(compact_all));
    steps.push("# If that revision has been compacted already, there is no history to drop. Go on, but if no file shrinks, only deleting keys or a higher quota helps: see docs/tasks/nospace.md.".to_owned());
    steps.push(DEFRAG_ADVICE.to_owned());
    let mut members = cluster.seen.clone();
    members.sort_by_key(|seen| seen.last.status.leader == seen.member.entry.id);
    steps.extend(members.into_iter().map(defrag));
    steps
}

/// The free bytes of a member's disk, if it is full.
fn full_disk(seen: ObservedMember<'_>) -> Option<i64> {
    let fullness = Fullness::of(&seen.last.status, seen.last.metrics.as_ref().ok());
    if fullness.is_disk_full { fullness.free } else { None }
}

pub(super) fn disk(seen: ObservedMember<'_>, results: &mut CheckResults) {
    if let Some(free) = full_disk(seen) {
        results.find(
            Critical,
            format!("the disk of {} is full", seen.name()),
            [format!("{} are free", size(free)), sizes(seen)],
            ["# Enlarge the disk, or delete other files from it."],
        );
    }
}

/// The complete remedy for these members' NOSPACE alarm, if one of them has a full disk. It does
/// not disarm the alarm: writes would use up the remaining free space, and raise it again.
pub(super) fn end_disk_alarm(cluster: &Cluster<'_>, ids: &BTreeSet<u64>) -> Option<Vec<String>> {
    let mut steps = Vec::new();
    let mut can_compaction_help = false;
    for seen in cluster.seen.iter().filter(|seen| ids.contains(&seen.member.entry.id)) {
        let Some(free) = full_disk(*seen) else { continue };
        steps.push(format!(
            "# The disk of {} has only {} free. Enlarge it, or delete other files from it. A higher quota does not help.",
            seen.name(),
            size(free)
        ));
        can_compaction_help |= free.saturating_add(seen.last.status.db_size) >= DISK_SPACE_MIN;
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
pub(super) fn end_quota_alarm(cluster: &Cluster<'_>, ids: &BTreeSet<u64>) -> Vec<String> {
    // The ID 0 stands for the whole cluster.
    let has_left = |id: &u64| *id != 0 && cluster.members.iter().all(|it| it.entry.id != *id);
    if ids.iter().all(has_left) {
        return vec![LEFT_OVER_ADVICE.to_owned()];
    }
    let frees_space = |seen: &ObservedMember<'_>| {
        seen.last.metrics.as_ref().is_ok_and(|it| retention(it).is_some())
    };
    if !cluster.seen.iter().all(frees_space) {
        return steps_to_free_space(cluster, QUOTA_ADVICE);
    }
    if !cluster.seen.iter().any(|seen| ids.contains(&seen.member.entry.id)) {
        return vec!["# Only members that do not answer have it. Start them with --auto-free-retention, or remove them. To write until then:".to_owned()];
    }
    let wait = "# The members free space by themselves, and their logs say what is in the way. If that takes too long:";
    [wait.to_owned()].into_iter().chain(steps_to_free_space(cluster, QUOTA_ADVICE)).collect()
}

pub(super) fn quota(cluster: &Cluster<'_>, results: &mut CheckResults) {
    let all = cluster.seen.iter().filter_map(|seen| Some((*seen, quota_of(*seen, results)?)));
    let (standbys, quotas): (Vec<_>, Vec<_>) = all.partition(|(seen, _)| ignores_quota(*seen));
    let percent = |(seen, quota): &(ObservedMember<'_>, i64)| {
        seen.last.status.db_size.saturating_mul(100) / quota
    };
    if let Some(highest) = quotas.iter().map(percent).max().filter(|it| *it >= QUOTA_WARNING) {
        results.find(
            if highest >= QUOTA_CRITICAL { Critical } else { Warning },
            format!("a database takes {highest}% of its quota"),
            quotas.iter().map(|(seen, quota)| format!("{}; quota {}", sizes(*seen), size(*quota))),
            steps_to_free_space(cluster, QUOTA_ADVICE),
        );
    }
    let largest = quotas.iter().map(|(_, quota)| *quota).max().unwrap_or_default();
    if quotas.iter().any(|(_, quota)| *quota != largest) {
        results.find(
            Warning,
            "the members have different quotas, and the smallest stops writes for all",
            quotas.iter().map(|(seen, quota)| format!("{}: {quota} bytes", seen.name())),
            [format!("# Give each member --quota-backend-bytes={largest}.")],
        );
    }
    for (seen, quota) in standbys {
        standby_quota(seen, quota, largest, results);
    }
    super::quotas::check(cluster, results);
}

/// A standby's quota is no reason to drop the cluster's history.
fn standby_quota(
    seen: ObservedMember<'_>,
    quota: i64,
    voters_quota: i64,
    results: &mut CheckResults,
) {
    let name = seen.name();
    let percent = seen.last.status.db_size.saturating_mul(100) / quota;
    let evidence = [
        format!("{}; quota {}", sizes(seen), size(quota)),
        "this quota stops no writes until a move or a takeover".to_owned(),
    ];
    if quota < voters_quota {
        let summary = format!("the standby {name} has a smaller quota than the voters");
        let advice = format!("# Give {name} --quota-backend-bytes={voters_quota}.");
        results.find(Warning, summary, evidence, [advice]);
    } else if percent >= QUOTA_WARNING {
        let summary = format!("the database of the standby {name} takes {percent}% of its quota");
        let advice = format!("# Raise --quota-backend-bytes on {name}, or defragment it:");
        results.find(Warning, summary, evidence, [advice, defrag(seen)]);
    }
}

pub(super) fn forecast(cluster: &Cluster<'_>, results: &mut CheckResults) {
    let forecasts = cluster.seen.iter().filter(|seen| !ignores_quota(**seen)).filter_map(|seen| {
        let quota = quota_of(*seen, results)?;
        let in_use = seen.last.status.db_size_in_use;
        let growth = in_use.saturating_sub(seen.first.status.db_size_in_use);
        if growth < GROWTH_BYTES_MIN {
            return None;
        }
        let rate = growth as f64 / seen.elapsed.as_secs_f64();
        let left = (quota.saturating_sub(in_use).max(0) as f64 / rate) as i64;
        let is_compacted = seen.number(COMPACTED, results)? > 0;
        let horizon = if is_compacted { HORIZON_WITH_COMPACTIONS } else { HORIZON };
        let evidence = format!(
            "{}; quota {}; grew by {} in {:.1} s",
            sizes(*seen),
            size(quota),
            size(growth),
            seen.elapsed.as_secs_f64()
        );
        (left < horizon).then_some((left, evidence))
    });
    let forecasts: Vec<(i64, String)> = forecasts.collect();
    if let Some(left) = forecasts.iter().map(|(left, _)| *left).min() {
        results.find(
            Warning,
            format!("at its present growth, a database reaches its quota in {}", span(left)),
            forecasts.iter().map(|(_, evidence)| evidence),
            [
                "# Stop the writer, compact more often, or raise --quota-backend-bytes. To see what fills it:".to_owned(),
                cluster.command("usage"),
            ],
        );
    }
}

pub(super) fn fragmentation(cluster: &Cluster<'_>, results: &mut CheckResults) {
    for seen in &cluster.seen {
        let status = &seen.last.status;
        let free = status.db_size.saturating_sub(status.db_size_in_use);
        if free <= status.db_size_in_use {
            continue;
        }
        let least =
            quota_of(*seen, results).map_or(FREE_BYTES_MIN, |it| FREE_BYTES_MIN.min(it / 10));
        if free >= least {
            results.find(
                Warning,
                format!("most of the database of {} is free space", seen.name()),
                [sizes(*seen)],
                [DEFRAG_ADVICE.to_owned(), defrag(*seen)],
            );
        }
    }
}

pub(super) fn compaction(cluster: &Cluster<'_>, results: &mut CheckResults) {
    let Some(seen) = cluster.newest() else { return };
    let Some(compacted) = seen.number(COMPACTED, results) else { return };
    let Some(keys) = seen.number("etcd_debugging_mvcc_keys_total", results) else { return };
    let revision = seen.last.revision();
    let history = revision.saturating_sub(compacted.max(0));
    if history < HISTORY_MIN.max(keys.saturating_mul(2)) {
        return;
    }
    let Some(uptime) = seen.uptime(cluster.now, results) else { return };
    let (severity, summary) = if compacted <= 0 {
        // The first automatic compaction of a new cluster may still come.
        (if uptime < DAY { Info } else { Warning }, "the history was never compacted".to_owned())
    } else {
        match time_without_compaction(seen, uptime, cluster.now) {
            Some(age @ COMPACTION_AGE_MAX..) => {
                (Warning, format!("the history was not compacted for {}", span(age)))
            }
            _ => return,
        }
    };
    results.find(
        severity,
        summary,
        [format!("{history} revisions are kept for {keys} keys"), sizes(seen)],
        [
            "# Start each member with --auto-compaction-retention=1h, unless a client compacts, as Kubernetes does. For now:".to_owned(),
            seen.command(&format!("compaction {}", revision - KEPT_REVISIONS)),
        ],
    );
}

/// The seconds since the last compaction, or since startup if there was none after it. etcd 3.4
/// reports only the latter.
fn time_without_compaction(seen: ObservedMember<'_>, uptime: i64, now: i64) -> Option<i64> {
    let metrics = seen.last.metrics.as_ref().ok()?;
    let count =
        metrics.number("etcd_debugging_mvcc_db_compaction_total_duration_milliseconds_count");
    match metrics.number("etcd_debugging_mvcc_db_compaction_last") {
        Some(last @ 1..) => Some(now.saturating_sub(last)),
        _ => (count == Some(0)).then_some(uptime),
    }
}
