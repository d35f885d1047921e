//! Reachability and availability checks.

use super::{CheckResults, Cluster, Node, command_at, standby};
use crate::Severity::{Critical, Warning};
use crate::state::{Failure, Member, Observation};

/// The thresholds for open file descriptors, as percentages of the limit.
const FD_WARNING_PERCENT: i64 = 80;
const FD_CRITICAL_PERCENT: i64 = 95;

/// Has a series for each peer that has refused to run without its data. etcd has no such metric.
const LOST_DATA_METRIC: &str = "etcd_server_peer_lost_data";

const LOST_QUORUM_REMEDY: [&str; 2] = [
    "# Start the stopped members with their data directories, or repair the network between the peer URLs.",
    "# Only if a majority is lost for good, follow docs/incidents/quorum.md. A surviving member may have writes that a snapshot lacks.",
];

const WAITING_REMEDY: [&str; 2] = [
    "# Read its log, which names the members and the steps that it waits for.",
    "# Keep its data directory until you know that it is not needed: it may have the only copy of a write.",
];

pub(super) fn reachability(cluster: &Cluster<'_>, results: &mut CheckResults) {
    standby::check_fenced(cluster, results);
    unreachable_endpoints(cluster, results);
    for member in cluster.members.iter().filter(|member| member.has_started()) {
        match (member.misrouted_urls.first(), &member.observation) {
            // A failover keeps the IDs of the members.
            (Some((url, responder)), _) if responder.member_id == member.entry.id => results
                .add_finding(
                    Critical,
                    format!("{} has left for another cluster, as in a takeover", member.name()),
                    [format!("it answers at {url} in the cluster {:x}", responder.cluster_id)],
                    [standby::FAILOVER_ADVICE],
                ),
            (Some((url, responder)), _) => results.add_finding(
                Warning,
                format!("{} advertises a client URL that leads to another member", member.name()),
                [format!("{} answers at {url}", cluster.name_of(responder.member_id))],
                [format!(
                    "# Restart {} with an address of its own in --advertise-client-urls.",
                    member.name()
                )],
            ),
            (None, Err(failure)) if failure.is_waiting => results.add_finding(
                Warning,
                format!("{} runs, but does not serve yet", member.name()),
                [failure.text.clone(), failure_tolerance(cluster)],
                WAITING_REMEDY,
            ),
            (None, Err(failure)) if !failure.is_denied => match witness_of_loss(cluster, member) {
                Some(witness) => emptied_member(cluster, member, witness, results),
                None => unreachable_member(cluster, member, failure, results),
            },
            (None, _) => {}
        }
    }
}

fn unreachable_endpoints(cluster: &Cluster<'_>, results: &mut CheckResults) {
    let endpoints = &cluster.state.endpoints;
    let failures = endpoints
        .iter()
        .filter_map(|endpoint| Some((&endpoint.url, endpoint.identity.as_ref().err()?)));
    let mut unreachable: Vec<_> = failures.filter(|(_, failure)| !failure.is_denied).collect();
    let all_unreachable = unreachable.len() == endpoints.len();
    // An unreachable member has a finding of its own.
    let address = |url: &'_ str| url.rsplit("://").next().map(str::to_owned);
    unreachable.retain(|(url, _)| {
        let members = cluster.members.iter().filter(|member| member.observation.is_err());
        !members
            .flat_map(|member| &member.entry.client_urls)
            .any(|advertised| address(advertised) == address(url))
    });
    let waiting = Vec::from_iter(unreachable.extract_if(.., |(_, failure)| failure.is_waiting));
    for (url, failure) in &waiting {
        let severity = if all_unreachable { Critical } else { Warning };
        let summary = format!("the member at {url} runs, but does not serve yet");
        results.add_finding(severity, summary, [failure.text.clone()], WAITING_REMEDY);
    }
    if unreachable.is_empty() {
        return;
    }
    let (severity, summary) = match all_unreachable {
        true if waiting.is_empty() => (Critical, "no endpoint answers"),
        _ => (Warning, "not all of the given endpoints answer"),
    };
    results.add_finding(
        severity,
        summary,
        unreachable.iter().map(|(url, failure)| format!("{url}: {}", failure.text)),
        [
            "# Check --endpoints, --cacert, --cert and --key, any proxy that is named above, and that the members run.",
            "# After a restart, etcd answers only once a majority of the members runs.",
            "# Members that are far apart also need an --election-timeout of ten round trips, in milliseconds.",
        ],
    );
}

/// A member that `member` has told of the loss of its data.
fn witness_of_loss<'a>(cluster: &Cluster<'a>, member: &Member) -> Option<Node<'a>> {
    let id = format!("{:x}", member.entry.id);
    cluster.reachable.iter().copied().find(|node| {
        let metrics = node.last.metrics.iter();
        metrics.flat_map(|metrics| metrics.texts(LOST_DATA_METRIC, "To")).any(|peer| peer == id)
    })
}

fn emptied_member(
    cluster: &Cluster<'_>,
    member: &Member,
    witness: Node<'_>,
    results: &mut CheckResults,
) {
    let name = member.name();
    let id = member.entry.id;
    results.add_finding(
        Warning,
        format!("{name} has lost its data, and does not answer"),
        [
            format!("member {id:x} has told {} that it refuses to run without its data", witness.name()),
            failure_tolerance(cluster),
        ],
        [
            format!("# If its data directory is elsewhere or not mounted, start {name} on that. Otherwise remove it, which needs a quorum:"),
            format!("#   etcdctl member remove {id:x}"),
            "# Then add it again with an empty data directory, as in docs/operate/members.md#replace-a-member.".to_owned(),
        ],
    );
}

fn unreachable_member(
    cluster: &Cluster<'_>,
    member: &Member,
    failure: &Failure,
    results: &mut CheckResults,
) {
    let urls = member.entry.client_urls.join(",");
    // A learner rejects the read that `endpoint health` makes.
    let check_command = if member.entry.is_learner { "endpoint status" } else { "endpoint health" };
    let name = member.name();
    let mut remedy = vec![
        format!("# Start {name}, or open the way to it from this machine. Then:"),
        command_at(&urls, &cluster.options.variables, check_command),
        format!(
            "# If {name} or its data is lost for good, replace it as in docs/operate/members.md#replace-a-member. That needs a quorum."
        ),
    ];
    if !member.entry.is_learner
        && let Some(learner) = cluster.promotable_learner()
    {
        remedy.push(format!(
            "# If the learner {} is its replacement, only the removal and the promotion remain.",
            learner.name()
        ));
    }
    results.add_finding(
        Warning,
        format!("{name} does not answer"),
        [
            format!("member {:x} at {urls}: {}", member.entry.id, failure.text),
            failure_tolerance(cluster),
        ],
        remedy,
    );
}

/// Says how many more voters can fail. One that is cut off from the leader has failed already.
fn failure_tolerance(cluster: &Cluster<'_>) -> String {
    let is_working = |voter: &&Member| match &voter.observation {
        Ok(Observation { last, .. }) => {
            let has_failed_read =
                matches!(&last.linearizable_read, Some(Err(failure)) if !failure.is_denied);
            last.status.leader != 0 && !has_failed_read
        }
        Err(failure) => failure.is_denied,
    };
    let working = cluster.voters().filter(is_working).count();
    let voters = cluster.voters().count();
    let quorum = voters / 2 + 1;
    let consequence = match working.checked_sub(quorum) {
        Some(0) => "the cluster can bear no more failures".to_owned(),
        Some(1) => "the cluster can bear 1 more failure".to_owned(),
        Some(count) => format!("the cluster can bear {count} more failures"),
        // A voter works only with a quorum, so others run although they do not answer here.
        None if working > 0 => {
            "others seem to run out of reach of this machine, and the cluster may bear no more failures".to_owned()
        }
        None => {
            return format!(
                "no voter is known to reach a quorum, which is {quorum} of {voters}: the cluster may have lost its quorum"
            );
        }
    };
    format!(
        "{working} of {voters} voters are known to work, and a quorum is {quorum}: {consequence}"
    )
}

pub(super) fn quorum(cluster: &Cluster<'_>, results: &mut CheckResults) {
    if standby::check_primary_site_lost(cluster, results) {
        return;
    }
    let leaderless = cluster.state.endpoints.iter().filter(|endpoint| endpoint.lacks_leader);
    let evidence: Vec<_> = leaderless
        .map(|endpoint| format!("{}: etcd_server_has_leader is 0", endpoint.url))
        .collect();
    if !evidence.is_empty() {
        results.add_finding(Critical, "a member has no leader", evidence, LOST_QUORUM_REMEDY);
    }
    let isolated: Vec<(Node<'_>, String)> = cluster
        .reachable
        .iter()
        .filter_map(|node| Some((*node, no_quorum_reason(*node, results)?)))
        .collect();
    let reachable_voters = cluster.reachable_voters().count();
    let isolated_voters = isolated.iter().filter(|(node, _)| !node.member.entry.is_learner).count();
    if reachable_voters > 0 && isolated_voters == reachable_voters {
        let voter_count = cluster.voters().count();
        let quorum_summary = format!(
            "{reachable_voters} of {voter_count} voters answer, and a quorum is {}",
            voter_count / 2 + 1
        );
        let evidence =
            std::iter::once(quorum_summary).chain(isolated.into_iter().map(|(_, reason)| reason));
        results.add_finding(
            Critical,
            "no member that answers has a quorum",
            evidence,
            LOST_QUORUM_REMEDY,
        );
        return;
    }
    for (node, reason) in isolated {
        results.add_finding(
            if node.member.entry.is_learner { Warning } else { Critical },
            format!("{} is cut off from the leader", node.name()),
            [reason],
            [
                format!(
                    "# Check its log, and the network to and from {}. Then:",
                    node.member.entry.peer_urls.join(",")
                ),
                node.command("endpoint status"),
            ],
        );
    }
}

fn no_quorum_reason(node: Node<'_>, results: &mut CheckResults) -> Option<String> {
    match &node.last.linearizable_read {
        _ if node.last.status.leader == 0 => Some(format!("{} has no leader", node.name())),
        Some(Err(failure)) if failure.is_denied => {
            results.fail_for(node.member, &failure.text);
            None
        }
        Some(Err(failure)) => Some(format!("a read at {} fails: {}", node.name(), failure.text)),
        Some(Ok(())) | None => None,
    }
}

pub(super) fn descriptors(cluster: &Cluster<'_>, results: &mut CheckResults) {
    for node in &cluster.reachable {
        let Some(open_fds) = node.number("process_open_fds", results) else { continue };
        let Some(max_fds) = node.number("process_max_fds", results) else { continue };
        let severity = match open_fds.saturating_mul(100) / max_fds.max(1) {
            FD_CRITICAL_PERCENT.. => Critical,
            FD_WARNING_PERCENT.. => Warning,
            _ => continue,
        };
        results.add_finding(
            severity,
            format!("{} is running out of file descriptors", node.name()),
            [format!("{open_fds} of {max_fds} are open")],
            ["# Look for a client that leaks connections. Raise LimitNOFILE in the member's unit, or its ulimit -n."],
        );
    }
}
