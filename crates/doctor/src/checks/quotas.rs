//! The per-prefix quotas, and the members' settings for freeing space.

use metrics::Readings;
use metrics::quotas::{PrefixQuota, Quotas};

use super::{CheckResults, Cluster, Node, all_equal};
use crate::Severity::{Critical, Info, Warning};
use crate::text::{format_duration, prefix_usage, size};

/// The percentage of its limit at which a prefix is reported.
const NEAR_LIMIT_PERCENT: u64 = 80;
const PREFIXES_MAX: usize = 10;

pub(super) fn check(cluster: &Cluster<'_>, results: &mut CheckResults) {
    let scrapes =
        cluster.reachable.iter().filter_map(|node| Some((*node, node.last.metrics.as_ref().ok()?)));
    let scrapes: Vec<_> = scrapes.collect();
    check_prefix_quotas(&scrapes, results);
    check_retentions(&scrapes, results);
    scrapes.iter().for_each(|(node, metrics)| check_defrag_space(*node, metrics, results));
}

fn check_prefix_quotas(scrapes: &[(Node<'_>, &Readings)], results: &mut CheckResults) {
    let quotas_by_member: Vec<_> =
        scrapes.iter().map(|(node, metrics)| (node, Quotas::read(metrics.samples()))).collect();
    let checksum = |quotas: &Option<Quotas>| quotas.as_ref().map(|quotas| quotas.rules_checksum);
    if !all_equal(quotas_by_member.iter().map(|(_, quotas)| checksum(quotas))) {
        results.add_finding(
            Warning,
            "the members have different quotas by prefix, and each refuses only the writes sent to it",
            quotas_by_member.iter().map(|(node, quotas)| match checksum(quotas) {
                Some(sum) => format!("{}: rules with the checksum {sum:08x}", node.name()),
                None => format!("{}: no rules", node.name()),
            }),
            ["# Give each member the same --prefix-quotas. Members that run etcd have none."],
        );
    }
    let with_quotas =
        quotas_by_member.iter().filter_map(|(node, quotas)| Some((node, quotas.as_ref()?)));
    let fullest =
        with_quotas.max_by_key(|(_, quotas)| quotas.prefixes.first().map(PrefixQuota::percent));
    let Some((node, quotas)) = fullest else { return };
    let near_limit = quotas.prefixes.iter().filter(|quota| quota.percent() >= NEAR_LIMIT_PERCENT);
    let (at_limit, others): (Vec<_>, Vec<_>) =
        near_limit.partition(|quota| quota.enforced && quota.percent() >= 100);
    let findings = [
        (Warning, "prefixes that have reached their quota, and get no new keys", at_limit),
        (Info, "prefixes near their quota, or beyond one that only reports", others),
    ];
    let is_truncated =
        |metrics: &Readings| metrics.number("etcd_server_prefix_quota_omitted") > Some(0);
    let at_least =
        if scrapes.iter().any(|(_, metrics)| is_truncated(metrics)) { "at least " } else { "" };
    for (severity, summary, matching) in
        findings.into_iter().filter(|(.., matching)| !matching.is_empty())
    {
        let truncation_note =
            if matching.len() > PREFIXES_MAX { Some("and more".to_owned()) } else { None };
        results.add_finding(
            severity,
            format!("{summary}: {at_least}{}", matching.len()),
            matching.into_iter().take(PREFIXES_MAX).map(|quota| format!("{}, on {}", prefix_usage(quota), node.name())).chain(truncation_note),
            ["# Raise --prefix-quotas, or delete keys there. Written bytes count for one period.".to_owned(), node.command("usage")],
        );
    }
}

/// The value of `--auto-free-retention` in seconds, if it is enabled.
pub(super) fn retention(metrics: &Readings) -> Option<i64> {
    metrics.number("etcd_server_auto_free_retention_seconds")
}

fn check_retentions(scrapes: &[(Node<'_>, &Readings)], results: &mut CheckResults) {
    if all_equal(scrapes.iter().map(|(_, metrics)| retention(metrics))) {
        return;
    }
    results.add_finding(
        Warning,
        "the members differ in --auto-free-retention: the shortest counts, and one without it never clears its NOSPACE",
        scrapes.iter().map(|(node, metrics)| {
            format!("{}: {}", node.name(), retention(metrics).map_or("off".to_owned(), format_duration))
        }),
        ["# Give each member the same --auto-free-retention. Members that run etcd have none."],
    );
}

fn check_defrag_space(node: Node<'_>, metrics: &Readings, results: &mut CheckResults) {
    // A defragmentation takes that space for a while.
    let is_defragmenting = metrics.number("etcd_disk_defrag_inflight") == Some(1);
    if let Some(available) = metrics.number("etcd_server_auto_free_disk_available_bytes")
        && let Some(needed) = metrics.number("etcd_server_auto_free_disk_needed_bytes")
        && available < needed.saturating_add(needed / 2)
        && !is_defragmenting
    {
        results.add_finding(
            if available < needed { Critical } else { Warning },
            format!("the disk of {} has little room for a defragmentation", node.name()),
            [format!("{} are free; the WAL and a copy of the database need {}", size(available), size(needed))],
            ["# Enlarge the disk, or delete other files or keys. Writes stop when the disks of too many voters are full."],
        );
    }
}
