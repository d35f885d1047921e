//! Preconditions for stopping a member.

use std::collections::BTreeSet;
use std::time::Duration;

use client::maintenance::StatusResponse;
use cluster::Version;
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::steps::{Goal, MAX_CLUSTER_VERSION, Server, Step};
use crate::command::migrate::POLL_INTERVAL;
use crate::command::migrate::hashes::{self, HashResult, Replica as _};
use crate::command::migrate::members::{Node, hash_skip_reason};
use crate::session::Session;

/// A condition. It holds if there are no problems.
#[derive(Debug, Default, Serialize)]
pub(super) struct Check {
    pub(super) name: &'static str,
    pub(super) problems: Vec<String>,
    /// Why it was not checked.
    pub(super) skipped: Option<String>,
    /// The problems that the operator has accepted.
    pub(super) allowed: Vec<String>,
    /// What could not be determined, but does not block the migration.
    pub(super) unknown: Vec<String>,
    /// The unverifiable assumptions on which the condition depends.
    pub(super) assumed: Vec<String>,
    /// What to do about the problems, if they do not say it themselves.
    #[serde(skip)]
    pub(super) remedy: Option<String>,
}

/// What to do about members that differ.
const DIVERGENCE_REMEDY: &str = "The members differ, a restart does not repair that, and the majority can be wrong. If they differ only about a learner, remove it. Otherwise save a snapshot of each member, compare their keys, and restore the cluster from the right one: see \"When members differ\" in docs/migrate/rolling.md, and docs/incidents/restore.md#restore-a-snapshot.";

impl Check {
    pub(super) fn new(name: &'static str, problems: impl IntoIterator<Item = String>) -> Self {
        Self { name, problems: problems.into_iter().collect(), ..Self::default() }
    }

    /// A check whose problems are proven differences between members.
    pub(super) fn of_differences(name: &'static str, differences: Vec<String>) -> Self {
        let remedy = if differences.is_empty() { None } else { Some(DIVERGENCE_REMEDY.to_owned()) };
        Self { remedy, ..Self::new(name, differences) }
    }
}

pub(super) fn leader(nodes: &[Node], leader: Option<&Node>) -> Check {
    const NAME: &str = "all follow one leader";
    let Some(leader) = leader else {
        return Check::new(NAME, ["no member that answers is the leader".to_owned()]);
    };
    let non_followers = nodes.iter().filter(|node| node.status.leader != leader.member.id);
    Check::new(
        NAME,
        non_followers.map(|node| format!("{} does not follow {}", node.name(), leader.name())),
    )
}

/// `None` if no member is known to have such keys. Only a member that serves that API can be
/// queried.
pub(super) async fn v2_keys(nodes: &[Node], may_be_lost: bool) -> Option<Check> {
    const NAME: &str = "no keys of the API v2 are lost";
    const REMEDY: &str = "quorate does not start on a data directory with keys of the API v2. Save them, and bring their clients to the API v3. Then delete them and their folders, or add --drop-v2-keys here and --v2-deprecation=write-only-drop-data to quorate's flags.";
    const CONDITION: &str =
        "quorate starts on that data only with --v2-deprecation=write-only-drop-data";
    let mut problems = Vec::new();
    for node in nodes {
        problems.extend(node.v2_keys().await);
    }
    if problems.is_empty() {
        None
    } else if may_be_lost {
        let allowed = problems.iter().map(|problem| format!("{problem}; {CONDITION}")).collect();
        Some(Check { allowed, ..Check::new(NAME, []) })
    } else {
        Some(Check { remedy: Some(REMEDY.to_owned()), ..Check::new(NAME, problems) })
    }
}

pub(super) fn alarms(nodes: &[Node]) -> Check {
    const NOSPACE_REMEDY: &str = "For NOSPACE, make room, run `etcdctl alarm disarm`, and run this command again: see docs/incidents/nospace.md.";
    const CORRUPT_REMEDY: &str =
        "For CORRUPT, see \"When members differ\" in docs/migrate/rolling.md.";
    let errors = nodes.iter().flat_map(|node| &node.status.errors);
    // Go's text format puts one space or two between fields, at random.
    let alarms: BTreeSet<String> = errors
        .filter(|text| !text.ends_with("no leader"))
        .map(|text| text.split_whitespace().collect::<Vec<_>>().join(" "))
        .collect();
    let problems = alarms.iter().map(|alarm| format!("{alarm}; `etcdctl doctor` names the remedy"));
    let is_raised = |kind: &str| alarms.iter().any(|alarm| alarm.ends_with(kind));
    let remedy = if is_raised("alarm:CORRUPT") {
        Some(CORRUPT_REMEDY.to_owned())
    } else if is_raised("alarm:NOSPACE") {
        Some(NOSPACE_REMEDY.to_owned())
    } else {
        None
    };
    Check { remedy, ..Check::new("no alarm is raised", problems) }
}

/// Each member must apply, within `max_wait`, all that was committed when the members were reached.
pub(super) async fn caught_up(nodes: &[Node], max_wait: Duration) -> Check {
    let commit_index = nodes.iter().map(|node| node.status.raft_index).max().unwrap_or_default();
    Check::new("all have caught up", wait_for_index(nodes, commit_index, max_wait).await)
}

/// Waits until the members have applied the entry `commit_index`. Returns a message about each that
/// has not.
pub(super) async fn wait_for_index(
    nodes: impl IntoIterator<Item = &Node>,
    commit_index: u64,
    max_wait: Duration,
) -> Vec<String> {
    let deadline = Instant::now() + max_wait;
    let mut problems = Vec::new();
    for node in nodes {
        let problem = loop {
            match node.applied_index().await {
                Ok(applied) if applied >= commit_index => break None,
                Ok(_) if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
                Ok(applied) => break Some(format!("is {} entries behind", commit_index - applied)),
                Err(reason) => break Some(format!("does not answer: {reason}")),
            }
        };
        problems.extend(problem.map(|problem| format!("{} {problem}", node.name())));
    }
    problems
}

/// Compares the voters. Learners do not serve `HashKV`.
pub(super) async fn hashes(session: &Session, nodes: &[Node]) -> Check {
    const NAME: &str = "the hashes are equal";
    let voters: Vec<&Node> = nodes.iter().filter(|node| !node.member.is_learner).collect();
    let on_request = session.input.bool("skip-hashes").then(|| "--skip-hashes is set".to_owned());
    if let Some(reason) = on_request.or_else(|| hash_skip_reason(session, nodes)) {
        // A single voter has nothing to differ from.
        return Check { skipped: (voters.len() != 1).then_some(reason), ..Check::new(NAME, []) };
    }
    let Some((reference, others)) = voters.split_first() else {
        return Check::new(NAME, ["no voter answers".to_owned()]);
    };
    match hashes::compare(*reference, others, session.timeout()).await {
        Ok(comparison) => {
            let results = others.iter().zip(&comparison.results);
            let problems =
                results.clone().filter_map(|(node, result)| result.failure_reason(&node.name()));
            match comparison.results.iter().any(|result| matches!(result, HashResult::Differs(_))) {
                true => {
                    let equal = results.filter(|(_, result)| **result == HashResult::Equal);
                    let equal = equal.map(|(node, _)| {
                        format!("{} has the same hash as {}", node.name(), reference.name())
                    });
                    Check::of_differences(NAME, problems.chain(equal).collect())
                }
                false => Check::new(NAME, problems),
            }
        }
        Err(reason) => Check::new(NAME, [reason]),
    }
}

pub(super) fn version(
    nodes: &[Node],
    steps: &[Step],
    version: Option<Version>,
    goal: Goal,
) -> Check {
    let name = match goal {
        Goal::Migrate if version.is_none_or(|version| version < MAX_CLUSTER_VERSION) => {
            "the version is held"
        }
        Goal::Migrate | Goal::Finalize | Goal::Rollback(_) => "the version fits",
    };
    let mut problems: Vec<String> =
        nodes.iter().filter_map(|node| node.check_release().err()).collect();
    match version {
        Some(version) => problems.extend(version_problems(steps, version, goal)),
        None => problems.push("no member reports the cluster's version".to_owned()),
    }
    if problems.is_empty() {
        problems.extend(nodes.iter().filter_map(|node| newer_storage(&node.name(), &node.status)));
    }
    Check::new(name, problems)
}

/// In a downgrade, each member lowers its storage version some time after the cluster's version.
fn newer_storage(name: &str, status: &StatusResponse) -> Option<String> {
    let storage = Version::parse(&status.storage_version)?;
    storage.is_newer_release().then(|| {
        format!(
            "{name} still has storage version {}; wait until the downgrade has lowered it",
            storage.major_minor()
        )
    })
}

fn version_problems(steps: &[Step], version: Version, goal: Goal) -> Vec<String> {
    let version_text = version.major_minor();
    match goal {
        _ if version.is_newer_release() => {
            let target = MAX_CLUSTER_VERSION.major_minor();
            let remedy = match version.is_valid_downgrade(MAX_CLUSTER_VERSION) {
                true => format!("run `etcdctl downgrade enable {target}` first"),
                false => format!("first downgrade it to {target}, one release at a time"),
            };
            vec![format!(
                "the cluster has version {version_text}, on which neither quorate nor etcd {target} starts; {remedy}"
            )]
        }
        // One member would pin the cluster version, but only until it is replaced or removed.
        Goal::Migrate => {
            let problem = |step: &Step| {
                let Server::Quorate { max_cluster_version } = step.server else { return None };
                let name = &step.name;
                let limit = max_cluster_version.unwrap_or(MAX_CLUSTER_VERSION);
                match limit.cmp(&version) {
                    std::cmp::Ordering::Equal => None,
                    std::cmp::Ordering::Greater => Some(format!(
                        "{name} does not hold the version; restart it with --max-cluster-version={version_text}, or give up the way back with --close"
                    )),
                    std::cmp::Ordering::Less => Some(format!(
                        "{name} has --max-cluster-version={}, but the cluster has version {version_text} already; correct or remove the setting",
                        limit.major_minor()
                    )),
                }
            };
            steps.iter().filter_map(problem).collect()
        }
        Goal::Rollback(release) if release < version => {
            let release_text = release.major_minor();
            let remedy = match version.is_valid_downgrade(release.cluster()) {
                true => format!("run `etcdctl downgrade enable {release_text}` first"),
                false => format!(
                    "a downgrade goes back one release at a time, so begin with --back-to=3.{}",
                    version.minor - 1
                ),
            };
            vec![format!(
                "the cluster has version {version_text}, on which etcd {release_text} does not start; {remedy}"
            )]
        }
        Goal::Rollback(_) | Goal::Finalize => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_newer_cluster_version_needs_a_downgrade_for_every_goal() {
        for goal in [Goal::Migrate, Goal::Finalize, Goal::Rollback(MAX_CLUSTER_VERSION)] {
            assert!(version_problems(&[], MAX_CLUSTER_VERSION, goal).is_empty());
            for (version, remedy) in [
                (Version::new(3, 8, 0), "`etcdctl downgrade enable 3.7`"),
                (Version::new(3, 9, 0), "downgrade it to 3.7"),
                (Version::new(4, 0, 0), "downgrade it to 3.7"),
            ] {
                let problems = version_problems(&[], version, goal);
                assert!(matches!(&problems[..], [only] if only.contains(remedy)), "{problems:?}");
            }
        }
    }

    #[test]
    fn a_member_is_not_replaced_before_its_storage_version_is_lowered() {
        for (version, is_problem) in [("", false), ("3.7.0", false), ("3.8.0", true)] {
            let status =
                StatusResponse { storage_version: version.to_owned(), ..StatusResponse::default() };
            assert_eq!(newer_storage("a", &status).is_some(), is_problem, "{version}");
        }
    }
}
