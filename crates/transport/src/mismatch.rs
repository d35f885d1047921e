//! Logs mismatches of cluster IDs and versions, rate-limited and with the likely cause.
//!
//! DIFF(etcd): etcd logs each rejected request, dozens a second, and names no cause.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::{Duration, Instant};

use cluster::Member;
use parking_lot::Mutex;

use crate::Config;
use crate::client::Call;
use crate::url::PeerUrl;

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

/// Queries the member at `url` about its cluster, and explains why this member is not part of it,
/// and what to do.
pub(crate) async fn advice(
    config: &Config,
    url: &PeerUrl,
    remote_cluster_id: Option<u64>,
) -> String {
    let call = Call::get(url.clone(), "/members", config.dial_timeout);
    let response = call.with_tls(config.tls.as_ref()).send().await;
    let members =
        response.ok().and_then(|response| cluster::members_from_json(&response.body).ok());
    let members = members.unwrap_or_default();
    let ids = ClusterIds { local: config.cluster_id, remote: remote_cluster_id };
    advice_after_restore(config.id, &config.urls, ids, url, &members)
        .unwrap_or_else(|| advice_for(&config.urls, &members))
}

/// The IDs of the two clusters.
#[derive(Clone, Copy)]
struct ClusterIds {
    local: u64,
    remote: Option<u64>,
}

/// The advice if a restore may explain the mismatch. Our restore derives the member IDs from the
/// flags, but the cluster ID also from the data.
fn advice_after_restore(
    local_id: u64,
    local_urls: &[String],
    ids: ClusterIds,
    url: &impl Display,
    remote_members: &[Member],
) -> Option<String> {
    const HOW: &str = "stop it, move its data directory away, and restore it from the same snapshot \
                       as the other, with the same flags and the etcdutl of this release";
    let id_from_flags = cluster::cluster_id(remote_members.iter().map(|member| member.id));
    if !remote_members.iter().any(|member| member.id == local_id) {
        let is_id_from_data =
            !remote_members.is_empty() && ids.remote.is_some_and(|id| id != id_from_flags);
        return advice_for_other_flags(local_urls, url, remote_members, is_id_from_data);
    }
    if ids.local == id_from_flags {
        return Some(format!(
            "the member at {url} was restored, and this member was not, or with etcd's etcdutl. Restore this member again: {HOW}"
        ));
    }
    let is_remote_restored = ids.remote != Some(id_from_flags);
    let odd_member = match (is_remote_restored, remote_members.iter().any(has_served)) {
        (false, _) => {
            format!("the member at {url} was not, or with etcd's etcdutl. Restore that member")
        }
        // It has served in the new cluster, or in that of an earlier restore.
        (true, true) => format!(
            "the member at {url} began with other data, and has served. If the last restore has \
             missed it, restore that member. Only if not, restore this member"
        ),
        (true, false) => format!(
            "the member at {url} began with other data. Restore the one with the wrong data"
        ),
    };
    Some(format!(
        "if this member was restored, {odd_member} again: {HOW}. Otherwise {}",
        advice_for(local_urls, remote_members)
    ))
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
    let odd_member = if remote_members.iter().any(has_served) {
        find_local_member(local_urls, remote_members)
            .filter(|local| !local.name.is_empty() && !has_served(local))?;
        format!("this member was left out, or restored with {FLAGS}. Restore this member again")
    } else if is_id_from_data {
        return Some(format!(
            "the member at {url} was restored, and this member was not, or with {FLAGS}. If this member was not \
             restored, restore it, and otherwise the one whose flags differ from those of the majority: {HOW}"
        ));
    } else {
        format!("one member was left out, or restored with {FLAGS}. Restore that one again")
    };
    let advice = advice_for(local_urls, remote_members);
    Some(format!(
        "{advice}. But if the cluster was restored, {odd_member} instead of starting it empty: {HOW}"
    ))
}

/// A member publishes its client URLs once its cluster has a leader.
fn has_served(member: &Member) -> bool {
    !member.client_urls.is_empty()
}

fn find_local_member<'a>(
    local_urls: &[String],
    remote_members: &'a [Member],
) -> Option<&'a Member> {
    remote_members.iter().find(|member| member.peer_urls.iter().any(|url| local_urls.contains(url)))
}

/// The advice for the member with these peer URLs, given the members of the other cluster.
fn advice_for(local_urls: &[String], remote_members: &[Member]) -> String {
    if !remote_members.iter().any(has_served) {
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
        Some(local) if !has_served(local) => {
            "the other members were founded with another --initial-cluster-token or --initial-cluster. Stop this \
             member, give it their values, move its data directory away, and start it again".to_owned()
        }
        Some(local) => format!(
            "this member has served in the other cluster, but its data directory is now that of a new one. If you are \
             restoring a snapshot, the other member was left out: restore all members from it. Otherwise replace this member: `etcdctl member remove {:x}`, \
             `etcdctl member add --peer-urls={urls} -- {}`, move its data directory away, and start it with --initial-cluster-state=existing",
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

    #[test]
    fn the_advice_names_the_member_to_restore_again() {
        let from_flags = cluster::cluster_id([1, 2]);
        let advice = |local_id, local, remote, client_urls: &[&str]| {
            let client_urls = Vec::from_iter(client_urls.iter().map(ToString::to_string));
            let other = Member { id: 2, client_urls, ..Member::default() };
            let members = [Member { id: 1, ..Member::default() }, other];
            let ids = ClusterIds { local, remote: Some(remote) };
            advice_after_restore(local_id, &[], ids, &"URL", &members)
        };
        for (local, remote, client_urls, expected) in [
            (from_flags, 7, &[][..], "Restore this member again"),
            (7, from_flags, &["served"], "Restore that member again"),
            (7, 8, &["served"], "has missed it, restore that member"),
            (7, 8, &["served"], "Only if not, restore this member again"),
            (7, 8, &[], "Restore the one with the wrong data again"),
        ] {
            let text = advice(1, local, remote, client_urls).expect("advice");
            assert!(text.contains(expected), "{text}");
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
            let ids = ClusterIds { local: 7, remote: Some(remote) };
            advice_after_restore(3, &urls, ids, &"URL", &members)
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
