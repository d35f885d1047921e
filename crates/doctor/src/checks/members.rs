//! The member lists.

use std::collections::BTreeSet;

use super::{CheckResults, Cluster, Node, standby};
use crate::Severity::{Critical, Info, Warning};
use crate::state::Sample;
use crate::text::member_line;

pub(super) fn members(cluster: &Cluster<'_>, results: &mut CheckResults) {
    foreign_endpoints(cluster, results);
    compare_member_lists(cluster, results);
    forced_members(cluster, results);
    for member in cluster.members {
        let id = member.entry.id;
        let evidence = [format!("member {id:x} at {}", member.entry.peer_urls.join(","))];
        if member.entry.is_learner && member.entry.name == cluster::SHADOW_NAME {
            results.add_finding(
                Info,
                "the cluster has a shadow, which serves no clients and is not examined",
                evidence,
                ["# Its command removes it. If that was killed, see 'After a shadow was killed' in docs/migrate/rolling.md."],
            );
        } else if !member.has_started() {
            results.add_finding(
                Warning,
                format!("{} was added, but has never started", member.name()),
                evidence,
                [
                    "# If it runs after a restore, it was missed or has other data, and has not started in this cluster.".to_owned(),
                    "# Then stop it, and restore it like the others, as in docs/incidents/restore.md#if-a-restored-member-does-not-serve.".to_owned(),
                    "# If it is new, start it with --initial-cluster-state=existing, or else:".to_owned(),
                    cluster.command(&format!("member remove {id:x}")),
                ],
            );
        } else if member.entry.is_learner
            && standby::is_standby(member) != Some(true)
            && !member.is_outvoted()
            && !member.is_disputed()
        {
            let promotion = cluster.command(&format!("member promote {id:x}"));
            let remedy = match standby::is_standby(member) {
                Some(_) => ["# Only if it is meant to vote:".to_owned(), promotion],
                None => [
                    "# Only if it is meant to vote, and is not a standby:".to_owned(),
                    format!("# {promotion}"),
                ],
            };
            results.add_finding(
                Info,
                format!("{} is a learner, and has no vote", member.name()),
                evidence,
                remedy,
            );
        }
    }
    let voters = cluster.voters().count();
    if voters > 0 && voters.is_multiple_of(2) && cluster.voters().all(|voter| voter.has_started()) {
        let tolerated_failures = voters / 2 - 1;
        let remedy = match cluster.promotable_learner() {
            Some(learner) => [
                format!(
                    "# Remove a voter, or promote the learner {} once it has caught up, unless it is a standby:",
                    learner.name()
                ),
                format!("# {}", cluster.command(&format!("member promote {:x}", learner.entry.id))),
            ],
            None => [
                "# Add a member and promote it, or remove one:".to_owned(),
                format!("# {}", cluster.command("member add NAME --learner --peer-urls=URL")),
            ],
        };
        results.add_finding(
            Warning,
            format!("the number of voters is even: {voters}"),
            [format!(
                "the cluster survives the loss of {tolerated_failures}, as it would with one voter less"
            )],
            remedy,
        );
    }
}

/// Members of etcd that run with `--force-new-cluster`, on which it acts at each start. Only a
/// restart shows that it was removed since.
fn forced_members(cluster: &Cluster<'_>, results: &mut CheckResults) {
    for node in &cluster.reachable {
        let acts_once = node.last.is_quorate() == Some(true);
        if !acts_once && cluster.state.forced_by_flag.contains(&node.member.entry.id) {
            let name = node.name();
            results.add_finding(
                Warning,
                format!("{name} was started with --force-new-cluster"),
                ["while that is set, every start of etcd removes all other members, and can split the cluster"],
                [
                    format!("# Remove --force-new-cluster, ETCD_FORCE_NEW_CLUSTER or force-new-cluster in the configuration file of {name}."),
                    format!("# Only then restart {name}, which ends this warning."),
                ],
            );
        }
    }
}

/// Given endpoints at which no member of this cluster responds.
fn foreign_endpoints(cluster: &Cluster<'_>, results: &mut CheckResults) {
    let cluster_id = cluster.state.cluster_id;
    let identities = || {
        cluster
            .state
            .endpoints
            .iter()
            .filter_map(|endpoint| Some((&endpoint.url, *endpoint.identity.as_ref().ok()?)))
    };
    if identities().any(|(_, identity)| identity.cluster_id != cluster_id) {
        results.add_finding(
            Critical,
            "the endpoints belong to different clusters",
            identities().map(|(url, identity)| format!("{url}: cluster {:x}", identity.cluster_id)),
            [
                standby::FAILOVER_ADVICE.to_owned(),
                format!("# Only cluster {cluster_id:x} was examined. Give clients only the endpoints of the right one."),
                "# After a restore, stop the members that it has missed; see docs/incidents/restore.md.".to_owned(),
                "# Otherwise, a member that has founded a cluster by mistake must be emptied, and added with etcdctl member add.".to_owned(),
            ],
        );
    }
    for (url, identity) in identities().filter(|(_, identity)| identity.cluster_id == cluster_id) {
        let is_listed = cluster.members.iter().any(|member| member.entry.id == identity.member_id);
        if cluster.state.members.is_ok() && !is_listed {
            results.add_finding(
                Critical,
                format!("a member that is not in the list answers at {url}"),
                [format!("its id is {:x}", identity.member_id)],
                ["# It was removed, and serves old data. Stop it."],
            );
        }
    }
}

/// Compares each voter's list with the newest. A difference must appear in both samples, since a
/// change takes a moment.
fn compare_member_lists(cluster: &Cluster<'_>, results: &mut CheckResults) {
    let Some(most_applied) = cluster.most_applied() else { return };
    for node in &cluster.reachable {
        if let Some(Err(failure)) = &node.last.member_list {
            results.fail_for(node.member, &failure.text);
        }
        let differs = |local, remote| match (member_lines(local), member_lines(remote)) {
            (Some(local), Some(remote)) if local != remote => Some((local, remote)),
            _ => None,
        };
        let Some((local, remote)) = differs(&node.last, &most_applied.last) else { continue };
        if differs(&node.first, &most_applied.first).is_none() {
            continue;
        }
        let describe_difference =
            |owner: Node<'_>, line| format!("only {} lists {line}", owner.name());
        let only_local = local.difference(&remote).map(|line| describe_difference(*node, line));
        let only_remote =
            remote.difference(&local).map(|line| describe_difference(most_applied, line));
        results.add_finding(
            Critical,
            format!("{} and {} list different members", node.name(), most_applied.name()),
            only_local.chain(only_remote),
            [
                format!("# If {} is cut off or lags, repair that first.", node.name()),
                cluster.newer_release_remedy().unwrap_or_else(|| "# If the lists differ only about a learner, remove that. Otherwise replace the member whose list is wrong. Compare:".to_owned()),
                node.command("member list --consistency=s"),
                most_applied.command("member list --consistency=s"),
            ],
        );
    }
}

/// The member list in a sample, unless it was not requested or the request failed.
fn member_lines(sample: &Sample) -> Option<BTreeSet<String>> {
    let Some(Ok(members)) = &sample.member_list else { return None };
    Some(members.iter().map(member_line).collect())
}
