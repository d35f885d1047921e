//! The per-prefix quotas, and the members' settings for freeing space.

use metrics::Readings;
use metrics::quotas::{PrefixQuota, Quotas};

use super::{CheckResults, Cluster, ObservedMember};
use crate::Severity::{Critical, Info, Warning};
use crate::text::{prefix_usage, size, span};

/// The percentage of its limit at which a prefix is reported.
const NEAR: u64 = 80;
const PREFIXES_MAX: usize = 10;

pub(super) fn check(cluster: &Cluster<'_>, results: &mut CheckResults) {
    let pages =
        cluster.seen.iter().filter_map(|seen| Some((*seen, seen.last.metrics.as_ref().ok()?)));
    let pages: Vec<_> = pages.collect();
    prefixes(&pages, results);
    retentions(&pages, results);
    pages.iter().for_each(|(seen, metrics)| disk(*seen, metrics, results));
}

fn prefixes(pages: &[(ObservedMember<'_>, &Readings)], results: &mut CheckResults) {
    let all: Vec<_> = pages.iter().map(|(seen, it)| (seen, Quotas::read(it.samples()))).collect();
    let checksum = |quotas: &Option<Quotas>| quotas.as_ref().map(|it| it.rules_checksum);
    if all.windows(2).any(|pair| checksum(&pair[0].1) != checksum(&pair[1].1)) {
        results.find(
            Warning,
            "the members have different quotas by prefix, and each refuses only the writes sent to it",
            all.iter().map(|(seen, quotas)| match checksum(quotas) {
                Some(sum) => format!("{}: rules with the checksum {sum:08x}", seen.name()),
                None => format!("{}: no rules", seen.name()),
            }),
            ["# Give each member the same --prefix-quotas. Members that run etcd have none."],
        );
    }
    let with_quotas = all.iter().filter_map(|(seen, quotas)| Some((seen, quotas.as_ref()?)));
    let fullest = with_quotas.max_by_key(|(_, it)| it.prefixes.first().map(PrefixQuota::percent));
    let Some((seen, quotas)) = fullest else { return };
    let near = quotas.prefixes.iter().filter(|quota| quota.percent() >= NEAR);
    let (full, others): (Vec<_>, Vec<_>) = near.partition(|it| it.enforced && it.percent() >= 100);
    let findings = [
        (Warning, "prefixes that have reached their quota, and get no new keys", full),
        (Info, "prefixes near their quota, or beyond one that only reports", others),
    ];
    let omits = |metrics: &Readings| metrics.number("etcd_server_prefix_quota_omitted") > Some(0);
    let at_least = if pages.iter().any(|(_, metrics)| omits(metrics)) { "at least " } else { "" };
    for (severity, what, found) in findings.into_iter().filter(|(.., found)| !found.is_empty()) {
        let more = (found.len() > PREFIXES_MAX).then(|| "and more".to_owned());
        results.find(
            severity,
            format!("{what}: {at_least}{}", found.len()),
            found.into_iter().take(PREFIXES_MAX).map(|quota| format!("{}, on {}", prefix_usage(quota), seen.name())).chain(more),
            ["# Raise --prefix-quotas, or delete keys there. Written bytes count for one period.".to_owned(), seen.command("usage")],
        );
    }
}

/// The value of `--auto-free-retention` in seconds, if it is enabled.
pub(super) fn retention(metrics: &Readings) -> Option<i64> {
    metrics.number("etcd_server_auto_free_retention_seconds")
}

fn retentions(pages: &[(ObservedMember<'_>, &Readings)], results: &mut CheckResults) {
    if pages.windows(2).all(|pair| retention(pair[0].1) == retention(pair[1].1)) {
        return;
    }
    results.find(
        Warning,
        "the members differ in --auto-free-retention: the shortest counts, and one without it never clears its NOSPACE",
        pages.iter().map(|(seen, metrics)| {
            format!("{}: {}", seen.name(), retention(metrics).map_or("off".to_owned(), span))
        }),
        ["# Give each member the same --auto-free-retention. Members that run etcd have none."],
    );
}

/// A member's disk space, in bytes.
struct DiskSpace {
    available: i64,
    needed: i64,
}

/// Returns the member's disk space if it is running low.
fn low_disk_space(metrics: &Readings) -> Option<DiskSpace> {
    let available = metrics.number("etcd_server_auto_free_disk_available_bytes")?;
    let needed = metrics.number("etcd_server_auto_free_disk_needed_bytes")?;
    // A defragmentation takes that space for a while.
    let is_copying = metrics.number("etcd_disk_defrag_inflight") == Some(1);
    if is_copying || available >= needed.saturating_add(needed / 2) {
        return None;
    }
    Some(DiskSpace { available, needed })
}

fn disk(seen: ObservedMember<'_>, metrics: &Readings, results: &mut CheckResults) {
    if let Some(DiskSpace { available, needed }) = low_disk_space(metrics) {
        results.find(
            if available < needed { Critical } else { Warning },
            format!("the disk of {} has little room for a defragmentation", seen.name()),
            [format!("{} are free; the WAL and a copy of the database need {}", size(available), size(needed))],
            ["# Enlarge the disk, or delete other files or keys. Writes stop when the disks of too many voters are full."],
        );
    }
}
