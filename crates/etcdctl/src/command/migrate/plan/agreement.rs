//! Compares unversioned state across members: the member list and the auth revision.
//!
//! Responses may differ only because a member lags. They prove divergence only if each member
//! returns the same response again after catching up with the highest applied index seen before.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::sleep;

use super::checks::{self, Check};
use crate::command::migrate::POLL_INTERVAL;
use crate::command::migrate::hashes::Replica as _;
use crate::command::migrate::members::{Node, explain_error};

/// The maximum number of query rounds before concurrent changes are reported as the cause of
/// failure.
const ATTEMPTS_MAX: usize = 4;

/// What each member knows, with its name.
type MemberViews = Vec<(String, BTreeSet<String>)>;

/// Compares the voters. Learners do not serve `MemberList`.
pub(super) async fn check_member_lists(nodes: &[Node], max_wait: Duration) -> Check {
    let voters: Vec<&Node> = nodes.iter().filter(|node| !node.member.is_learner).collect();
    let read = async |node: &Node| {
        let list = node.client.member_list().await.map_err(|error| explain_error(&error))?;
        Ok(list.members.iter().map(doctor::member_line).collect())
    };
    check("the lists of members are equal", &voters, read, max_wait).await
}

/// Reads the revision from the metrics, because `AuthStatus` adds an entry to the Raft log and
/// learners reject it.
pub(super) async fn check_auth_revisions(nodes: &[Node], max_wait: Duration) -> Check {
    let read = async |node: &Node| {
        let revision = node.scrape_metrics().await?.count("etcd_debugging_auth_revision");
        let revision = revision.ok_or("it has no metric etcd_debugging_auth_revision")?;
        Ok([format!("revision {revision} of the users and roles")].into())
    };
    check("users and roles have one revision", &Vec::from_iter(nodes), read, max_wait).await
}

async fn check(
    name: &'static str,
    nodes: &[&Node],
    read: impl AsyncFn(&Node) -> Result<BTreeSet<String>, String>,
    max_wait: Duration,
) -> Check {
    let query = async || {
        let mut responses = MemberViews::new();
        for node in nodes {
            let name = node.name();
            let response =
                read(node).await.map_err(|reason| format!("cannot ask {name}: {reason}"))?;
            responses.push((name, response));
        }
        responses.sort_unstable();
        Ok(responses)
    };
    let catch_up = async || {
        let mut target_index = 0;
        for node in nodes {
            let status = node.current_status().await;
            let status =
                status.map_err(|reason| format!("cannot ask {}: {reason}", node.name()))?;
            target_index = target_index.max(status.raft_index).max(status.raft_applied_index);
        }
        let lagging = checks::wait_for_index(nodes.iter().copied(), target_index, max_wait).await;
        sleep(POLL_INTERVAL).await;
        match lagging.first() {
            Some(reason) => Err(format!("not compared, because {reason}")),
            None => Ok(()),
        }
    };
    match compare(query, catch_up).await {
        Ok(differences) => Check::of_differences(name, differences),
        Err(reason) => Check::new(name, [reason]),
    }
}

/// Returns the persistent differences, or why they could not be determined.
async fn compare(
    mut query: impl AsyncFnMut() -> Result<MemberViews, String>,
    catch_up: impl AsyncFn() -> Result<(), String>,
) -> Result<Vec<String>, String> {
    let mut previous = None;
    for _ in 0..ATTEMPTS_MAX {
        let responses = query().await?;
        let diffs = differences(&responses);
        if diffs.is_empty() || previous.as_ref() == Some(&responses) {
            return Ok(diffs);
        }
        previous = Some(responses);
        catch_up().await?;
    }
    Err("changes overtook the comparison; run this command again".to_owned())
}

/// A line for each fact that only some members know.
fn differences(responses: &MemberViews) -> Vec<String> {
    let mut members_by_fact: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (name, facts) in responses {
        for fact in facts {
            members_by_fact.entry(fact).or_default().push(name);
        }
    }
    let partial = members_by_fact.into_iter().filter(|(_, names)| names.len() < responses.len());
    partial.map(|(fact, names)| format!("only on {}: {fact}", names.join(", "))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each round has the responses of a and b, with one letter for each fact.
    async fn outcome(rounds: &[[&str; 2]], catches_up: bool) -> Option<Vec<String>> {
        let mut rounds = rounds.iter();
        let query = async || {
            let facts =
                rounds.next().expect("a round").map(|facts| facts.chars().map(String::from));
            Ok(["a", "b"].map(String::from).into_iter().zip(facts.map(Iterator::collect)).collect())
        };
        compare(query, async || catches_up.then_some(()).ok_or_else(String::new)).await.ok()
    }

    #[tokio::test]
    async fn only_persistent_differences_are_reported() {
        assert_eq!(outcome(&[["xy", "x"], ["xy", "xy"]], true).await, Some(Vec::new()));
        let lasting = ["only on a: y", "only on b: z"].map(String::from).to_vec();
        assert_eq!(outcome(&[["xy", "xz"]; 2], true).await, Some(lasting));
        assert_eq!(outcome(&[["xy", "x"]; 2], false).await, None);
        assert_eq!(outcome(&[["2", "1"], ["3", "2"], ["4", "3"], ["5", "4"]], true).await, None);
    }
}
