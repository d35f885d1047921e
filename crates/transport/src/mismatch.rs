//! Logs mismatches of cluster IDs and versions, rate-limited and with the likely cause.
//!
//! DIFF(etcd): etcd logs each rejected request, dozens a second, and names no cause.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::{Duration, Instant};

use cluster::remedy::Remedy;
use cluster::{Cluster, Member};
use parking_lot::Mutex;
use tokio::task::JoinSet;

use crate::client::Call;
use crate::shared::Shared;
use crate::url::PeerUrl;
use crate::{Config, headers};

/// The time before silent peers are asked again. Members often start together.
const SECOND_QUERY_DELAY: Duration = Duration::from_secs(1);
/// The time before the same mismatch is logged again.
const REPEAT_INTERVAL: Duration = Duration::from_secs(60);
/// The maximum number of mismatches that are logged in that time. Their IDs come from the network.
const LOGGED_MAX: usize = 32;

/// How a mismatch was detected. Each kind has its own line in etcd's log. An ID that cannot be read
/// is `None`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Mismatch {
    /// The given cluster rejected a stream.
    Stream { cluster: Option<u64> },
    /// The given cluster rejected a message or a snapshot.
    Post { cluster: Option<u64> },
    /// The local member rejected a request from the given sender.
    Request { sender: Option<u64> },
}

/// The mismatches that were logged lately, with the time of each.
#[derive(Debug, Default)]
pub(crate) struct MismatchLogLimiter(Mutex<BTreeMap<Mismatch, Instant>>);

impl MismatchLogLimiter {
    /// Whether the caller is to log this mismatch. If so, it counts as logged from now on.
    pub(crate) fn try_acquire(&self, mismatch: Mismatch, now: Instant) -> bool {
        let mut logged = self.0.lock();
        logged.retain(|_, at| now.duration_since(*at) < REPEAT_INTERVAL);
        let is_due = logged.len() < LOGGED_MAX && !logged.contains_key(&mismatch);
        if is_due {
            logged.insert(mismatch, now);
        }
        is_due
    }
}

/// Queries the peers about their clusters, and explains why the member `peer` at `url` is not part
/// of this member's, and what to do.
pub(crate) async fn advice(
    shared: &Shared,
    peer: u64,
    url: &PeerUrl,
    remote_cluster_id: Option<u64>,
) -> String {
    let config = &shared.config;
    let mut urls: BTreeMap<u64, PeerUrl> = shared
        .members
        .read()
        .peers
        .values()
        .map(|peer| (peer.id, peer.url_picker.pick()))
        .collect();
    urls.insert(peer, url.clone());
    let mut lists = member_lists(config, &urls).await;
    if lists.len() < urls.len() {
        tokio::time::sleep(SECOND_QUERY_DELAY).await;
        lists.extend(member_lists(config, &urls).await);
    }
    let ids = ClusterIds { local: config.cluster_id, remote: remote_cluster_id };
    explain(config.id, &config.urls, ids, (peer, url), &lists)
}

/// The member lists of the peers that answer.
async fn member_lists(config: &Config, urls: &BTreeMap<u64, PeerUrl>) -> BTreeMap<u64, Cluster> {
    let mut queries = JoinSet::new();
    for (&id, url) in urls {
        let call = Call::get(url.clone(), "/members", 2 * config.dial_timeout);
        let call = call.with_tls(config.tls.as_ref());
        queries.spawn(async move {
            let response = call.send().await.ok()?;
            let members = cluster::members_from_json(&response.body).ok()?;
            let cluster_id = headers::text(&response.headers, &headers::CLUSTER_ID);
            Some((id, Cluster::from_members(headers::parse_id(cluster_id)?, members)))
        });
    }
    let mut lists = BTreeMap::new();
    while let Some(list) = queries.join_next().await {
        lists.extend(list.ok().flatten());
    }
    lists
}

/// The IDs of the two clusters.
#[derive(Clone, Copy)]
struct ClusterIds {
    local: u64,
    remote: Option<u64>,
}

/// `lists` are the member lists of the peers that have answered.
fn explain(
    local_id: u64,
    local_urls: &[String],
    ids: ClusterIds,
    (peer, url): (u64, &impl Display),
    lists: &BTreeMap<u64, Cluster>,
) -> String {
    let remedy = Remedy::between(local_id, ids.local, peer, lists);
    let members = lists.get(&peer).into_iter().flat_map(Cluster::members);
    let members: Vec<Member> = members.cloned().collect();
    // A restore derives the member IDs from the flags, but the cluster ID also from the data.
    let has_same_flags = members.iter().any(|member| member.id == local_id && member.is_started());
    if has_same_flags || matches!(remedy, Remedy::RestorePeer | Remedy::ReplacePeer) {
        return remedy.text(format_args!("the member at {url}"));
    }
    let id_from_flags = cluster::cluster_id(members.iter().map(|member| member.id));
    let is_id_from_data = !members.is_empty() && ids.remote.is_some_and(|id| id != id_from_flags);
    advice_for_other_flags(local_urls, url, &members, is_id_from_data)
        .unwrap_or_else(|| advice_for(local_urls, &members))
}

/// The advice if the other cluster has other member IDs, as after a restore with another token.
fn advice_for_other_flags(
    local_urls: &[String],
    url: &impl Display,
    remote_members: &[Member],
    is_id_from_data: bool,
) -> Option<String> {
    const FLAGS: &str = "another --initial-cluster-token or --initial-cluster";
    const HOW: &str = "stop it, move its data directory away, and restore it from the same snapshot \
                       as the others, with the same flags and the same etcdutl";
    let odd_member = if remote_members.iter().any(Member::is_published) {
        find_local_member(local_urls, remote_members)
            .filter(|local| local.is_started() && !local.is_published())?;
        format!("this member was left out, or restored with {FLAGS}. Restore this member again")
    } else if is_id_from_data {
        return Some(format!(
            "the member at {url} was restored, and this member was not, or with {FLAGS}. Keep the members that \
             have a leader. Restore the one that differs from the majority again: {HOW}"
        ));
    } else {
        format!("one member was left out, or restored with {FLAGS}. Restore that one again")
    };
    let advice = advice_for(local_urls, remote_members);
    Some(format!(
        "{advice}. But if the cluster was restored, {odd_member} instead of starting it empty: {HOW}"
    ))
}

fn find_local_member<'a>(
    local_urls: &[String],
    remote_members: &'a [Member],
) -> Option<&'a Member> {
    remote_members.iter().find(|member| member.peer_urls.iter().any(|url| local_urls.contains(url)))
}

/// The advice for the member with these peer URLs, given the members of the other cluster.
fn advice_for(local_urls: &[String], remote_members: &[Member]) -> String {
    if !remote_members.iter().any(Member::is_published) {
        return "the two members differ in --initial-cluster-token or --initial-cluster, or the other one was added and \
                started without --initial-cluster-state=existing. These flags count only with an empty data directory: \
                stop the member that has the wrong ones, correct them, move its data directory away, and start it again".to_owned();
    }
    let urls = shell::word(&local_urls.join(","));
    match find_local_member(local_urls, remote_members) {
        Some(local) if local.name.is_empty() => {
            "the other cluster has added this member, which has founded a cluster of its own instead of joining. Stop \
             this member, move its data directory away, and start it with --initial-cluster-state=existing".to_owned()
        }
        Some(local) if !local.is_published() => {
            "the other members were founded with another --initial-cluster-token or --initial-cluster. Stop this \
             member, give it their values, move its data directory away, and start it again".to_owned()
        }
        Some(local) => format!(
            "this member has served in the other cluster, but its data directory is now that of a new one. To keep \
             the other cluster, replace this member: `etcdctl member remove {:x}`, \
             `etcdctl member add --peer-urls={urls} -- {}`, move its data directory away, and start it with --initial-cluster-state=existing. \
             If the whole cluster is to return to a snapshot instead, the other member was left out: restore all members from it",
            local.id,
            shell::word(&local.name)
        ),
        None => format!(
            "the other cluster has no member with this member's peer URLs. To join it, run `etcdctl member add --peer-urls={urls} -- NAME` there, \
             move this member's data directory away, and start it with --initial-cluster-state=existing. Otherwise a \
             member of an unrelated cluster listens at the peer's URL"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The member 1 of the cluster 7 finds the member 2 in the cluster 8.
    #[test]
    fn the_advice_leaves_a_majority_alone() {
        // The cluster of the member 3, and the members that have run in the clusters 7 and 8.
        let cases: [(_, [&[u64]; 2], _); 6] = [
            (Some(7), [&[1, 3], &[1, 2, 3]], Remedy::RestorePeer),
            (Some(7), [&[1, 2, 3], &[]], Remedy::ReplacePeer),
            (Some(8), [&[1, 2, 3], &[2, 3]], Remedy::RestoreLocal),
            (Some(8), [&[], &[1, 2, 3]], Remedy::ReplaceLocal),
            (Some(9), [&[], &[]], Remedy::FindMajority),
            (None, [&[], &[1, 2, 3]], Remedy::FindMajority),
        ];
        for (third, have_run, expected) in cases {
            let list = |cluster_id| {
                let have_run = have_run[usize::from(cluster_id == 8)];
                let member = |id| Member {
                    id,
                    name: "n".into(),
                    client_urls: Vec::from_iter(have_run.contains(&id).then(String::new)),
                    ..Member::default()
                };
                Cluster::from_members(cluster_id, [1, 2, 3].map(member))
            };
            let lists = [(2, list(8))].into_iter().chain(third.map(|id| (3, list(id)))).collect();
            let ids = ClusterIds { local: 7, remote: Some(8) };
            let text = explain(1, &[], ids, (2, &"URL"), &lists);
            assert_eq!(text, expected.text("the member at URL"));
        }
    }

    #[test]
    fn the_advice_names_a_restore_with_another_token() {
        let urls = ["local".to_owned()];
        let advice = |remote, served: [bool; 2]| {
            let mut members = [1, 2].map(|id| Member { id, name: "n".into(), ..Member::default() });
            members[0].peer_urls = urls.to_vec();
            for (member, _) in members.iter_mut().zip(served).filter(|(_, served)| *served) {
                member.client_urls = vec!["served".to_owned()];
            }
            advice_for_other_flags(&urls, &"URL", &members, remote != cluster::cluster_id([1, 2]))
        };
        for (remote, served, expected) in [
            (8, [false, false], "the member at URL was restored, and this member was not"),
            (8, [false, true], "Restore this member again"),
            (cluster::cluster_id([1, 2]), [false, false], "one member was left out"),
        ] {
            let text = advice(remote, served).expect("advice");
            assert!(text.contains(expected) && text.contains("the same snapshot"), "{text}");
        }
        assert_eq!(advice(8, [true, true]), None, "this member has served there");
    }

    #[test]
    fn a_mismatch_is_logged_once_in_a_while_and_many_cannot_flood_the_log() {
        let mismatch_log_limiter = MismatchLogLimiter::default();
        let started_at = Instant::now();
        let logged = |now| {
            let senders = (0..1000).map(|id| Mismatch::Request { sender: Some(id / 2) });
            senders.filter(|mismatch| mismatch_log_limiter.try_acquire(*mismatch, now)).count()
        };
        assert_eq!(logged(started_at), LOGGED_MAX);
        assert_eq!(logged(started_at + REPEAT_INTERVAL / 2), 0);
        assert_eq!(logged(started_at + REPEAT_INTERVAL), LOGGED_MAX);
    }
}
