//! Alarms, corrupted pages, and whether the members have the same keys.

use std::collections::{BTreeMap, BTreeSet};

use cluster::hashes::majority;
use cluster::is_majority;

use super::{CheckResults, Cluster, Node, all_equal, space};
use crate::Severity::{Critical, Warning};
use crate::alarm_cause;
use crate::state::{Hashes, Member, parse_alarm};

/// The status error that the quorum check reports.
const NO_LEADER: &str = "etcdserver: no leader";
const CORRUPTED_PAGES_METRIC: &str = "etcd_server_scrub_damaged_pages";
const NO_MAJORITY_REMEDY: &str = "# No majority agrees. Save a snapshot of each member, choose the right one, and restore it with etcdutl snapshot restore.";

pub(super) fn alarms(cluster: &Cluster<'_>, results: &mut CheckResults) {
    let mut alarms: BTreeMap<&str, BTreeSet<u64>> = BTreeMap::new();
    let mut tie_evidence = Vec::new();
    for node in &cluster.reachable {
        let mut errors = Vec::new();
        for error in node.last.status.errors.iter().filter(|error| *error != NO_LEADER) {
            match parse_alarm(error) {
                Some((kind, id)) => _ = alarms.entry(kind).or_default().insert(id),
                None => errors.push(error.clone()),
            }
        }
        if node.member.is_outvoted() {
            results.add_finding(
                Critical,
                format!("{} has stopped serving, because its data is wrong", node.name()),
                std::mem::take(&mut errors),
                cluster.replacement_steps(node.member),
            );
        }
        if node.member.is_disputed() {
            tie_evidence.extend(errors.drain(..).map(|error| format!("{}: {error}", node.name())));
        }
        corrupted_pages(cluster, *node, &mut errors, results);
        for error in errors {
            let title = format!("{} needs an operator", node.name());
            results.add_finding(Warning, title, [error], [node.command("endpoint status")]);
        }
    }
    tie(cluster, tie_evidence, results);
    for (kind, member_ids) in alarms {
        let mut evidence: Vec<String> = member_ids
            .iter()
            .map(|&id| match id {
                0 => "raised for the cluster as a whole".to_owned(),
                id => format!("raised for {}", cluster.name_of(id)),
            })
            .collect();
        let disarm = cluster.command_without(&member_ids, "alarm disarm");
        let (effect, remedy) = match kind {
            "NOSPACE" => {
                evidence.extend(member_ids.iter().filter_map(|id| no_space_cause(cluster, *id)));
                evidence
                    .extend(cluster.reachable.iter().map(|node| space::describe_db_size(*node)));
                let remedy = space::disk_alarm_remedy(cluster, &member_ids).unwrap_or_else(|| {
                    let mut steps = space::quota_alarm_remedy(cluster, &member_ids);
                    steps.push(disarm);
                    steps
                });
                ("the cluster refuses writes that need space", remedy)
            }
            "CORRUPT" => {
                let alarmed_members =
                    cluster.members.iter().filter(|member| member_ids.contains(&member.entry.id));
                let advice = "# The check of the hashes shows which member differs. Disarm only after it was removed.";
                let steps = alarmed_members.flat_map(|member| cluster.replacement_steps(member));
                ("the cluster refuses requests", steps.chain([advice.to_owned(), disarm]).collect())
            }
            _ => ("see the members' logs", vec![disarm]),
        };
        results.add_finding(
            Critical,
            format!("the alarm {kind} is raised: {effect}"),
            evidence,
            remedy,
        );
    }
}

/// Reports the members that serve no keys until a further voter or the operator decides.
fn tie(cluster: &Cluster<'_>, evidence: Vec<String>, results: &mut CheckResults) {
    let stopped = cluster.members.iter().filter(|member| member.is_disputed());
    let names: Vec<_> = stopped.map(Member::name).collect();
    if names.is_empty() {
        return;
    }
    let removal = |id: u64| cluster.command(&format!("member remove {id:x}"));
    let mut steps =
        vec!["# Keep all members running, and add none: a new member cannot decide.".to_owned()];
    for absent in cluster.voters().filter(|voter| voter.observation.is_err()) {
        steps.extend([
            format!(
                "# Start {} with its data, so that it decides. Only if that is lost, remove it:",
                absent.name()
            ),
            format!("# {}", removal(absent.entry.id)),
        ]);
    }
    steps.push(
        "# If no voter can decide, save and compare the data, as docs/incidents/corruption.md#decide-a-tie says:"
            .to_owned(),
    );
    let voters = || cluster.reachable_voters();
    steps.extend(
        voters().map(|node| node.command(&format!("snapshot save {:x}.db", node.member.entry.id))),
    );
    steps.push(
        "# Then remove the wrong member while it runs. The others serve again by themselves."
            .to_owned(),
    );
    steps.extend(
        voters().map(|node| {
            format!("# If {} is wrong: {}", node.name(), removal(node.member.entry.id))
        }),
    );
    results.add_finding(
        Critical,
        format!(
            "the voters have different data, and no majority decides: no keys are served by {}",
            names.join(" and ")
        ),
        evidence,
        cluster.newer_release_remedy().map_or(steps, |remedy| vec![remedy]),
    );
}

fn no_space_cause(cluster: &Cluster<'_>, id: u64) -> Option<String> {
    let node = cluster.reachable.iter().find(|node| node.member.entry.id == id)?;
    Some(alarm_cause(&node.name(), Some(&node.last.status), node.last.metrics.as_ref().ok()))
}

/// Reports what a member's scrub has found, and takes the member's `errors` as further evidence.
/// Upstream etcd has no scrub.
fn corrupted_pages(
    cluster: &Cluster<'_>,
    node: Node<'_>,
    errors: &mut Vec<String>,
    results: &mut CheckResults,
) {
    if let Some(pages @ 1..) = node.last.number(CORRUPTED_PAGES_METRIC) {
        let is_healthy =
            |voter: &Node<'_>| voter.last.number(CORRUPTED_PAGES_METRIC).unwrap_or(0) == 0;
        let healthy_voters = cluster.reachable_voters().filter(is_healthy).count();
        let last_resort = match is_majority(healthy_voters, cluster.voters().count()) {
            true => format!("# If that fails, replace {}, as docs/operate/members.md#replace-a-member says.", node.name()),
            false => "# If that fails, stop it and run etcdutl backup repair, or see docs/incidents/corruption.md#repair. Remove no member: too few sound ones would be left.".to_owned(),
        };
        results.add_finding(
            Critical,
            format!("the database of {} is damaged", node.name()),
            [format!("damaged pages: {pages}; the member's log names their revisions")].into_iter().chain(errors.drain(..)),
            [
                "# Do not restart it. This succeeds while the system's cache still has a good copy:".to_owned(),
                node.slow_command("defrag"),
                last_resort,
            ],
        );
    }
    if node.last.number("etcd_server_scrub_db_sealed") == Some(0) {
        results.add_finding(
            Warning,
            format!("the database of {} has no checksums", node.name()),
            ["its disk was too full to seal it"],
            ["# Make room on that disk, and restart the member."],
        );
    }
}

pub(super) fn hashes(cluster: &Cluster<'_>, results: &mut CheckResults) {
    if revisions_differ(cluster, results) {
        return;
    }
    let responses = match &cluster.state.hashes {
        Hashes::Skipped(reason) => return results.skip(reason),
        Hashes::Requested(responses) => responses,
    };
    let mut hashes_by_revision_range: BTreeMap<(i64, i64), Vec<(u64, u32)>> = BTreeMap::new();
    for (id, response) in responses {
        match response {
            Ok(hash) => {
                hashes_by_revision_range.entry(hash.range()).or_default().push((*id, hash.value))
            }
            Err(failure) => results.fail(&format!("{}: {}", cluster.name_of(*id), failure.text)),
        }
    }
    if hashes_by_revision_range.len() > 1 {
        results.fail("the members have hashed different revisions; one lags, or a compaction came in between");
    }
    for ((compact_revision, revision), hashes) in hashes_by_revision_range {
        let evidence = hashes.iter().map(|(id, hash)| {
            format!(
                "{}: {hash} at revision {revision}, compacted at {compact_revision}",
                cluster.name_of(*id)
            )
        });
        report_difference(cluster, &hashes, evidence, results);
    }
}

/// Members that have applied the same entries must have the same revision. This needs no hashes,
/// but an idle cluster, because a status does not read both numbers at the same instant.
fn revisions_differ(cluster: &Cluster<'_>, results: &mut CheckResults) -> bool {
    let Some(most_applied) = cluster.most_applied() else { return false };
    let applied_index = most_applied.last.status.raft_applied_index;
    let is_idle = |node: &&Node<'_>| {
        [&node.first, &node.last]
            .iter()
            .all(|sample| sample.status.raft_applied_index == applied_index)
            && node.first.revision() == node.last.revision()
    };
    let idle_nodes = cluster.reachable.iter().filter(is_idle);
    let revisions: Vec<_> =
        idle_nodes.map(|idle| (idle.member.entry.id, idle.last.revision())).collect();
    let evidence = revisions.iter().map(|(id, revision)| {
        format!("{}: revision {revision} after entry {applied_index}", cluster.name_of(*id))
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
    if all_equal(values.iter().map(|(_, value)| value)) {
        return false;
    }
    let is_voter = |id: u64| cluster.voters().any(|voter| voter.entry.id == id);
    let votes = values.iter().filter(|(id, _)| is_voter(*id)).map(|(id, value)| (*id, value));
    let Some(majority_value) = majority(votes, cluster.voters().count()) else {
        let is_stopped = |id: u64| {
            cluster.members.iter().any(|member| member.entry.id == id && member.is_outvoted())
        };
        let mut serving = values.iter().filter(|(id, _)| !is_stopped(*id)).map(|(_, value)| value);
        // The check of the alarms has the steps for members that have stopped serving.
        if serving.next().is_some_and(|first| serving.all(|value| value == first))
            || cluster.members.iter().any(Member::is_disputed)
        {
            results.fail("the members have different data, and some have stopped serving");
            return true;
        }
        results.add_finding(
            Critical,
            "the members have different data",
            evidence,
            [cluster.newer_release_remedy().as_deref().unwrap_or(NO_MAJORITY_REMEDY)],
        );
        return true;
    };
    let is_divergent = |id: u64| {
        values.iter().any(|(member_id, value)| *member_id == id && value != majority_value)
    };
    let divergent: Vec<_> =
        cluster.members.iter().filter(|member| is_divergent(member.entry.id)).collect();
    let names: Vec<_> = divergent.iter().map(|member| member.name()).collect();
    results.add_finding(
        Critical,
        format!("the data of {} differs from that of the majority", names.join(" and ")),
        evidence,
        divergent.iter().flat_map(|member| cluster.replacement_steps(member)),
    );
    true
}
