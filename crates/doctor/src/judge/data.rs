//! Alarms, corrupted pages, and whether the members have the same keys.

use std::collections::{BTreeMap, BTreeSet};

use cluster::hashes::majority;

use super::{CheckResults, Cluster, ObservedMember, space};
use crate::Severity::{Critical, Warning};
use crate::alarm_cause;
use crate::facts::{Hashes, parse_alarm};

/// The status error that the quorum check reports.
const NO_LEADER: &str = "etcdserver: no leader";
const CORRUPTED_PAGES: &str = "etcd_server_scrub_damaged_pages";
const NO_MAJORITY: &str = "# No majority agrees. Save a snapshot of each member, choose the right one, and restore it with etcdutl snapshot restore.";

pub(super) fn alarms(cluster: &Cluster<'_>, results: &mut CheckResults) {
    let mut alarms: BTreeMap<&str, BTreeSet<u64>> = BTreeMap::new();
    for seen in &cluster.seen {
        let mut errors = Vec::new();
        for error in seen.last.status.errors.iter().filter(|error| *error != NO_LEADER) {
            match parse_alarm(error) {
                Some((kind, id)) => _ = alarms.entry(kind).or_default().insert(id),
                None => errors.push(error.clone()),
            }
        }
        corrupted_pages(cluster, *seen, &mut errors, results);
        for error in errors {
            let title = format!("{} needs an operator", seen.name());
            results.find(Warning, title, [error], [seen.command("endpoint status")]);
        }
    }
    for (kind, ids) in alarms {
        let mut evidence: Vec<String> = ids
            .iter()
            .map(|&id| match id {
                0 => "raised for the cluster as a whole".to_owned(),
                id => format!("raised for {}", cluster.name_of(id)),
            })
            .collect();
        let disarm = cluster.command_without(&ids, "alarm disarm");
        let (effect, remedy) = match kind {
            "NOSPACE" => {
                evidence.extend(ids.iter().filter_map(|id| no_space_cause(cluster, *id)));
                evidence.extend(cluster.seen.iter().map(|seen| space::sizes(*seen)));
                let remedy = space::end_disk_alarm(cluster, &ids).unwrap_or_else(|| {
                    let mut steps = space::end_quota_alarm(cluster, &ids);
                    steps.push(disarm);
                    steps
                });
                ("the cluster refuses writes that need space", remedy)
            }
            "CORRUPT" => {
                let named = cluster.members.iter().filter(|it| ids.contains(&it.entry.id));
                let advice = "# The check of the hashes shows which member differs. Disarm only after it was removed.";
                let steps = named.flat_map(|member| cluster.replacement(member));
                ("the cluster refuses requests", steps.chain([advice.to_owned(), disarm]).collect())
            }
            _ => ("see the members' logs", vec![disarm]),
        };
        results.find(Critical, format!("the alarm {kind} is raised: {effect}"), evidence, remedy);
    }
}

fn no_space_cause(cluster: &Cluster<'_>, id: u64) -> Option<String> {
    let seen = cluster.seen.iter().find(|seen| seen.member.entry.id == id)?;
    Some(alarm_cause(&seen.name(), Some(&seen.last.status), seen.last.metrics.as_ref().ok()))
}

/// Reports what a member's scrub has found, and takes the member's `errors` as further evidence.
/// Upstream etcd has no scrub.
fn corrupted_pages(
    cluster: &Cluster<'_>,
    seen: ObservedMember<'_>,
    errors: &mut Vec<String>,
    results: &mut CheckResults,
) {
    let number = |name| seen.last.metrics.as_ref().ok()?.number(name);
    if let Some(pages @ 1..) = number(CORRUPTED_PAGES) {
        let others = cluster.seen.iter().filter(|other| {
            let damaged =
                other.last.metrics.as_ref().ok().and_then(|it| it.number(CORRUPTED_PAGES));
            !other.member.entry.is_learner && damaged.unwrap_or(0) == 0
        });
        let last_resort = match others.count() > cluster.voters().count() / 2 {
            true => format!("# If that fails, replace {}, as docs/tasks/replace-member.md says.", seen.name()),
            false => "# If that fails, stop it and run etcdutl backup repair, or see docs/tasks/checksums.md. Remove no member: too few sound ones would be left.".to_owned(),
        };
        results.find(
            Critical,
            format!("the database of {} is damaged", seen.name()),
            [format!("damaged pages: {pages}; the member's log names their revisions")].into_iter().chain(errors.drain(..)),
            [
                "# Do not restart it. This succeeds while the system's cache still has a good copy:".to_owned(),
                seen.slow_command("defrag"),
                last_resort,
            ],
        );
    }
    if number("etcd_server_scrub_db_sealed") == Some(0) {
        results.find(
            Warning,
            format!("the database of {} has no checksums", seen.name()),
            ["its disk was too full to seal it"],
            ["# Make room on that disk, and restart the member."],
        );
    }
}

pub(super) fn hashes(cluster: &Cluster<'_>, results: &mut CheckResults) {
    if revisions_differ(cluster, results) {
        return;
    }
    let responses = match &cluster.facts.hashes {
        Hashes::Skipped(reason) => return results.skip(reason),
        Hashes::Requested(responses) => responses,
    };
    let mut by_range: BTreeMap<(i64, i64), Vec<(u64, u32)>> = BTreeMap::new();
    for (id, response) in responses {
        match response {
            Ok(hash) => by_range.entry(hash.range()).or_default().push((*id, hash.value)),
            Err(failure) => results.fail(&format!("{}: {}", cluster.name_of(*id), failure.text)),
        }
    }
    if by_range.len() > 1 {
        results.fail("the members have hashed different revisions; one lags, or a compaction came in between");
    }
    for ((compacted, last), hashes) in by_range {
        let evidence = hashes.iter().map(|(id, hash)| {
            format!("{}: {hash} at revision {last}, compacted at {compacted}", cluster.name_of(*id))
        });
        report_difference(cluster, &hashes, evidence, results);
    }
}

/// Members that have applied the same entries must have the same revision. This needs no hashes,
/// but an idle cluster, because a status does not read both numbers at the same instant.
fn revisions_differ(cluster: &Cluster<'_>, results: &mut CheckResults) -> bool {
    let Some(newest) = cluster.newest() else { return false };
    let index = newest.last.status.raft_applied_index;
    let is_at_rest = |seen: &&ObservedMember<'_>| {
        [&seen.first, &seen.last].iter().all(|look| look.status.raft_applied_index == index)
            && seen.first.revision() == seen.last.revision()
    };
    let at_rest = cluster.seen.iter().filter(is_at_rest);
    let revisions: Vec<_> = at_rest.map(|it| (it.member.entry.id, it.last.revision())).collect();
    let evidence = revisions.iter().map(|(id, revision)| {
        format!("{}: revision {revision} after entry {index}", cluster.name_of(*id))
    });
    report_difference(cluster, &revisions, evidence, results)
}

/// Adds a finding if the members' values differ, and returns whether they do. The remedy replaces
/// members only if a majority of all voters agrees against them.
fn report_difference<T: PartialEq>(
    cluster: &Cluster<'_>,
    values: &[(u64, T)],
    evidence: impl Iterator<Item = String>,
    results: &mut CheckResults,
) -> bool {
    if values.windows(2).all(|pair| pair[0].1 == pair[1].1) {
        return false;
    }
    let is_voter = |id: u64| cluster.voters().any(|voter| voter.entry.id == id);
    let votes = values.iter().filter(|(id, _)| is_voter(*id)).map(|(id, value)| (*id, value));
    let Some(right) = majority(votes, cluster.voters().count()) else {
        results.find(Critical, "the members have different data", evidence, [NO_MAJORITY]);
        return true;
    };
    let is_wrong = |id: u64| values.iter().any(|(own, value)| *own == id && value != right);
    let wrong: Vec<_> = cluster.members.iter().filter(|it| is_wrong(it.entry.id)).collect();
    let names: Vec<_> = wrong.iter().map(|member| member.name()).collect();
    results.find(
        Critical,
        format!("the data of {} differs from that of the majority", names.join(" and ")),
        evidence,
        wrong.iter().flat_map(|member| cluster.replacement(member)),
    );
    true
}
