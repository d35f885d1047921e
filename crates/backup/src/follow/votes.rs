//! Asks members for their hashes, and counts which of them agree.

use api::etcdserverpb::{HashKvRequest, HashKvResponse};
use api::service::Rpc;
use client::relay::{Relay, Retry};
use prost::Message;
use tokio::time::timeout;
use tracing::warn;

use super::members::Member;
use super::{STALL_TIMEOUT, stalled};
use crate::{ClusterHash, Result};

/// The hashes of distinct members at one revision.
#[derive(Default)]
pub(super) struct Votes(Vec<(u64, ClusterHash)>);

impl Votes {
    /// Asks one member after the other, since hashing holds up the commits of Go's etcd. Hashes that are relative to a
    /// compaction before `compact_min` are left out.
    pub(super) async fn collect(members: &[Member], revision: i64, compact_min: i64) -> Self {
        let mut votes = Self::default();
        for member in members {
            if votes.0.iter().any(|(id, _)| *id == member.probe.member) {
                continue;
            }
            let is_usable = |hash: &ClusterHash| {
                hash.revision == revision && hash.compact_revision.max(0) >= compact_min
            };
            let mut answer = ask(member, revision).await;
            // For the revision of a compaction, a member repeats the hash from before it, unless it is asked for revision 0.
            if answer.as_ref().is_ok_and(|(_, hash)| !is_usable(hash)) {
                answer = ask(member, 0).await;
            }
            match answer {
                Ok((id, hash)) => {
                    let is_new = votes.0.iter().all(|(other, _)| *other != id);
                    if is_new && is_usable(&hash) {
                        votes.0.push((id, hash));
                    }
                }
                Err(error) => warn!(endpoint = member.endpoint.name, %error, "cannot get a hash"),
            }
        }
        votes
    }

    /// The distinct hashes with the numbers of their members, the most frequent first.
    pub(super) fn tally(&self) -> Vec<ClusterHash> {
        let mut tally: Vec<ClusterHash> = Vec::new();
        for (_, hash) in &self.0 {
            let is_same = |it: &&mut ClusterHash| {
                (it.compact_revision, it.hash) == (hash.compact_revision, hash.hash)
            };
            match tally.iter_mut().find(is_same) {
                Some(same) => same.members += 1,
                None => tally.push(*hash),
            }
        }
        tally.sort_by_key(|hash| std::cmp::Reverse(hash.members));
        tally
    }

    /// The members that contradict a hash. Only hashes with the same compact revision can.
    pub(super) fn against(&self, hash: &ClusterHash) -> Vec<u64> {
        let differs =
            |it: &ClusterHash| it.compact_revision == hash.compact_revision && it.hash != hash.hash;
        self.0.iter().filter(|(_, it)| differs(it)).map(|(id, _)| *id).collect()
    }

    /// The most frequent hash, if more members have it than contradict it.
    pub(super) fn majority(&self) -> Option<ClusterHash> {
        self.tally()
            .first()
            .copied()
            .filter(|hash| hash.members as usize > self.against(hash).len())
    }

    /// Lists the hashes for a message.
    pub(super) fn describe(&self) -> String {
        let votes = self.0.iter().map(|(id, hash)| format!("member {id:x} has {}", hash.hash));
        Vec::from_iter(votes).join(", ")
    }
}

/// Returns the id of the member that has answered, and its hash. `Client::hash_kv` would make a new connection, which a load
/// balancer may lead to another member.
async fn ask(member: &Member, revision: i64) -> Result<(u64, ClusterHash)> {
    let relay = Relay::new(&member.client, None, false);
    let request = HashKvRequest { revision }.encode_to_vec().into();
    let call = Box::pin(relay.unary(Rpc::MaintenanceHashKv, Retry::IfUnsent, request));
    let response = timeout(STALL_TIMEOUT, call).await.map_err(|_| stalled())?;
    let response = HashKvResponse::decode(response.map_err(client::Error::from)?).ok();
    let header = response.as_ref().and_then(|it| it.header);
    let header = header.filter(|header| header.cluster_id == member.probe.cluster);
    let (response, header) =
        response.zip(header).ok_or(client::Error::Unexpected("a hash of another cluster"))?;
    let hash = ClusterHash {
        revision: if revision == 0 { header.revision } else { revision },
        compact_revision: response.compact_revision,
        hash: response.hash,
        members: 1,
    };
    Ok((header.member_id, hash))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tie_has_no_majority_and_another_compaction_is_no_contradiction() {
        let majority = |votes: &[(i64, u32)]| {
            let hashes = votes.iter().map(|&(compact_revision, hash)| ClusterHash {
                compact_revision,
                hash,
                members: 1,
                ..ClusterHash::default()
            });
            let votes = Votes((1..).zip(hashes).collect());
            votes.majority().map(|hash| (hash.hash, votes.against(&hash)))
        };
        assert_eq!(majority(&[(1, 7), (1, 8), (1, 8)]), Some((8, vec![1])));
        assert_eq!(majority(&[(1, 7), (2, 8), (2, 8)]), Some((8, vec![])));
        assert_eq!(majority(&[(1, 7)]), Some((7, vec![])));
        assert_eq!(majority(&[(1, 7), (1, 8)]), None);
        assert_eq!(majority(&[]), None);
    }
}
