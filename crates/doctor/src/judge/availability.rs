//! Reachability and availability checks.

use super::{CheckResults, Cluster, ObservedMember, command_at, standby};
use crate::Severity::{Critical, Warning};
use crate::facts::{Failure, Member};

/// The thresholds for open file descriptors, as percentages of the limit.
const DESCRIPTORS_WARNING: i64 = 80;
const DESCRIPTORS_CRITICAL: i64 = 95;

const LOST_QUORUM: [&str; 2] = [
    "# Start the stopped members with their data directories, or repair the network between the peer URLs.",
    "# Only if a majority is lost for good, follow docs/tasks/lost-quorum.md. A surviving member may have writes that a snapshot lacks.",
];

pub(super) fn reachability(cluster: &Cluster<'_>, results: &mut CheckResults) {
    standby::successor(cluster, results);
    unreachable_endpoints(cluster, results);
    for member in cluster.members.iter().filter(|member| member.has_started()) {
        match (member.wrong_urls.first(), &member.observation) {
            // A failover keeps the IDs of the members.
            (Some((url, other)), _) if other.member_id == member.entry.id => results.find(
                Critical,
                format!("{} has left for another cluster, as in a takeover", member.name()),
                [format!("it answers at {url} in the cluster {:x}", other.cluster_id)],
                [standby::AFTER_TAKEOVER],
            ),
            (Some((url, other)), _) => results.find(
                Warning,
                format!("{} advertises a client URL that leads to another member", member.name()),
                [format!("{} answers at {url}", cluster.name_of(other.member_id))],
                [format!(
                    "# Restart {} with an address of its own in --advertise-client-urls.",
                    member.name()
                )],
            ),
            (None, Err(failure)) if !failure.is_denied => {
                unreachable_member(cluster, member, failure, results)
            }
            (None, _) => {}
        }
    }
}

fn unreachable_endpoints(cluster: &Cluster<'_>, results: &mut CheckResults) {
    let endpoints = &cluster.facts.endpoints;
    let failures = endpoints.iter().filter_map(|it| Some((&it.url, it.identity.as_ref().err()?)));
    let mut silent: Vec<_> = failures.filter(|(_, failure)| !failure.is_denied).collect();
    let is_total = silent.len() == endpoints.len();
    // An unreachable member has a finding of its own.
    let address = |url: &'_ str| url.rsplit("://").next().map(str::to_owned);
    silent.retain(|(url, _)| {
        let members = cluster.members.iter().filter(|member| member.observation.is_err());
        !members.flat_map(|it| &it.entry.client_urls).any(|own| address(own) == address(url))
    });
    if silent.is_empty() {
        return;
    }
    let (severity, summary) = match is_total {
        true => (Critical, "no endpoint answers"),
        false => (Warning, "not all of the given endpoints answer"),
    };
    results.find(
        severity,
        summary,
        silent.iter().map(|(url, failure)| format!("{url}: {}", failure.text)),
        [
            "# Check --endpoints, --cacert, --cert and --key, and that the members run.",
            "# After a restart, etcd answers only once a majority of the members runs.",
            "# Members that are far apart also need an --election-timeout of ten round trips, in milliseconds.",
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
    let check = if member.entry.is_learner { "endpoint status" } else { "endpoint health" };
    results.find(
        Warning,
        format!("{} does not answer", member.name()),
        [format!("member {:x} at {urls}: {}", member.entry.id, failure.text)],
        [
            format!("# Start {}, or open the way to it from this machine. Then:", member.name()),
            command_at(&urls, &cluster.options.variables, check),
        ],
    );
}

pub(super) fn quorum(cluster: &Cluster<'_>, results: &mut CheckResults) {
    if standby::lost_site(cluster, results) {
        return;
    }
    let leaderless = cluster.facts.endpoints.iter().filter(|endpoint| endpoint.lacks_leader);
    let evidence: Vec<_> =
        leaderless.map(|it| format!("{}: etcd_server_has_leader is 0", it.url)).collect();
    if !evidence.is_empty() {
        results.find(Critical, "a member has no leader", evidence, LOST_QUORUM);
    }
    let stuck: Vec<(ObservedMember<'_>, String)> =
        cluster.seen.iter().filter_map(|seen| Some((*seen, why_stuck(*seen, results)?))).collect();
    let voters = cluster.seen.iter().filter(|seen| !seen.member.entry.is_learner).count();
    let stuck_voters = stuck.iter().filter(|(seen, _)| !seen.member.entry.is_learner).count();
    if voters > 0 && stuck_voters == voters {
        let all = cluster.voters().count();
        let count = format!("{voters} of {all} voters answer, and a quorum is {}", all / 2 + 1);
        let evidence = std::iter::once(count).chain(stuck.into_iter().map(|(_, why)| why));
        results.find(Critical, "no member that answers has a quorum", evidence, LOST_QUORUM);
        return;
    }
    for (seen, why) in stuck {
        results.find(
            if seen.member.entry.is_learner { Warning } else { Critical },
            format!("{} is cut off from the leader", seen.name()),
            [why],
            [
                format!(
                    "# Check its log, and the network to and from {}. Then:",
                    seen.member.entry.peer_urls.join(",")
                ),
                seen.command("endpoint status"),
            ],
        );
    }
}

fn why_stuck(seen: ObservedMember<'_>, results: &mut CheckResults) -> Option<String> {
    match &seen.last.read {
        _ if seen.last.status.leader == 0 => Some(format!("{} has no leader", seen.name())),
        Some(Err(failure)) if failure.is_denied => {
            results.fail_for(seen.member, &failure.text);
            None
        }
        Some(Err(failure)) => Some(format!("a read at {} fails: {}", seen.name(), failure.text)),
        Some(Ok(())) | None => None,
    }
}

pub(super) fn descriptors(cluster: &Cluster<'_>, results: &mut CheckResults) {
    for seen in &cluster.seen {
        let Some(open) = seen.number("process_open_fds", results) else { continue };
        let Some(limit) = seen.number("process_max_fds", results) else { continue };
        let severity = match open.saturating_mul(100) / limit.max(1) {
            DESCRIPTORS_CRITICAL.. => Critical,
            DESCRIPTORS_WARNING.. => Warning,
            _ => continue,
        };
        results.find(
            severity,
            format!("{} is running out of file descriptors", seen.name()),
            [format!("{open} of {limit} are open")],
            ["# Look for a client that leaks connections. Raise LimitNOFILE in the member's unit, or its ulimit -n."],
        );
    }
}
