//! Replaces the member list of a peer that has not applied the addition of the joining member.
//!
//! A peer reports the members that it has applied. It cannot wait for a linearizable read, because
//! the quorum may need the joining member.
// DIFF(etcd): etcd trusts the first response, and exits.

use cluster::{Cluster, Member, TimeLimits};
use tokio::time::timeout;

use crate::peers::hedging::hedged_request;

/// Returns `first`, unless it cannot have the joining member and the list of another peer can.
/// `count` is the number of members in `--initial-cluster`.
pub(super) async fn up_to_date<'a, F: Future<Output = Option<Cluster>>>(
    first: Cluster,
    count: usize,
    urls: &'a [String],
    members_at: impl Fn(&'a str) -> F,
) -> Cluster {
    if first.members().len() == count && !first.members().all(Member::is_published) {
        return first;
    }
    // A member that `first` has seen run is never new, so an emptied one is still refused.
    let is_new = |member: &Member| !member.is_published() && first.member(member.id).is_none();
    let is_ahead = |other: &Cluster| {
        other.id() == first.id() && other.members().len() == count && other.members().any(is_new)
    };
    let query = |url| {
        let members = members_at(url);
        async move { members.await.filter(is_ahead).ok_or(()) }
    };
    match timeout(TimeLimits::GRACE, hedged_request(urls, query)).await {
        Ok(Ok(later)) => later,
        _ => first,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each digit is the ID of a member that has run, unless a question mark follows.
    fn list(text: &str) -> Cluster {
        let member = |word: &str| Member {
            id: word[..1].parse().expect("a digit"),
            client_urls: if word.ends_with('?') { Vec::new() } else { vec![word.to_owned()] },
            ..Member::default()
        };
        Cluster::from_members(1, text.split(' ').map(member))
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_list_with_a_new_member_replaces_the_first() {
        // The lists of the peers, and the one that counts for a third member.
        let cases: [(&[&str], &str); 6] = [
            (&["1 2", "1 2 3?"], "1 2 3?"),
            (&["1 2", "silent", "1 2 3?"], "1 2 3?"),
            (&["1 2 3", "1 2 4?"], "1 2 4?"),
            (&["1 2 4?", "1 2 3?"], "1 2 4?"),
            (&["1 2 3", "1 2 3?"], "1 2 3"),
            (&["1 2", "silent"], "1 2"),
        ];
        for (peers, expected) in cases {
            let urls: Vec<String> = peers.iter().map(ToString::to_string).collect();
            let members_at = async |url: &str| match url {
                "silent" => std::future::pending().await,
                _ => Some(list(url)),
            };
            let chosen = up_to_date(list(peers[0]), 3, &urls, members_at).await;
            assert!(chosen.members().eq(list(expected).members()), "{peers:?}");
        }
    }
}
