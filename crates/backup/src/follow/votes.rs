//! Collects the members' KV hashes, and finds the majority.

use api::etcdserverpb::{HashKvRequest, HashKvResponse};
use api::service::Rpc;
use client::relay::{Relay, Retry};
use cluster::hashes::{Hash, NEWEST, hashed_revision, tally};
use prost::Message;
use tokio::time::timeout;
use tracing::warn;

use super::members::{self, Member, Responded};
use super::{FollowOptions, STALL_TIMEOUT, stalled};
use crate::{ClusterHash, Result};

/// The hashes of distinct members at one revision.
#[derive(Default)]
pub(super) struct Votes(Vec<(u64, Hash)>);

/// The members of a cluster that have responded, and their hashes.
pub(super) struct Ballot {
    pub(super) members: Vec<Member>,
    /// The number of voters in the cluster.
    pub(super) voters: usize,
    pub(super) votes: Votes,
}

impl Ballot {
    /// Finds the members, and requests their hashes at the revision that `choose` returns. A
    /// high-latency member may be too late for the survey, so a tie is retried with a survey that
    /// waits for all.
    pub(super) async fn hold(
        options: &FollowOptions,
        cluster: u64,
        choose: impl Fn(&[Member]) -> i64,
        compact_min: i64,
    ) -> Result<Self> {
        let mut answered = Responded::Most;
        loop {
            let mut members =
                Box::pin(members::survey_until(options, &[cluster], answered)).await?;
            let is_complete =
                answered == Responded::All || members.len() == options.endpoints.len();
            let voters = members::discover(options, &mut members).await;
            let votes = Votes::collect(&members, choose(&members), compact_min).await;
            if is_complete || votes.0.is_empty() || votes.majority().is_some() {
                return Ok(Self { members, voters, votes });
            }
            answered = Responded::All;
        }
    }
}

impl Votes {
    /// Queries the members sequentially, since hashing blocks commits in upstream etcd. Hashes that
    /// are relative to a compaction before `compact_min` are left out.
    pub(super) async fn collect(members: &[Member], revision: i64, compact_min: i64) -> Self {
        let mut votes = Self::default();
        for member in members {
            if votes.0.iter().any(|(id, _)| *id == member.probe.member) {
                continue;
            }
            let is_usable = |hash: &Hash| {
                hash.revision == revision && hash.compact_revision.max(0) >= compact_min
            };
            let mut answer = request_hash(member, revision).await;
            // A member that returned the cached hash of a compaction may still be at that revision.
            if answer.as_ref().is_ok_and(|(_, hash)| !is_usable(hash)) {
                answer = request_hash(member, NEWEST).await;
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

    /// The distinct hashes with their member counts, most frequent first.
    pub(super) fn tally(&self) -> Vec<ClusterHash> {
        let count = |(hash, ids): (Hash, Vec<u64>)| ClusterHash {
            revision: hash.revision,
            compact_revision: hash.compact_revision,
            hash: hash.value,
            members: ids.len() as u32,
        };
        tally(self.0.iter().copied()).into_iter().map(count).collect()
    }

    /// The members that contradict a hash.
    pub(super) fn against(&self, hash: &ClusterHash) -> Vec<u64> {
        let ClusterHash { revision, compact_revision, hash: value, .. } = *hash;
        let hash = Hash { value, compact_revision, revision };
        self.0.iter().filter(|(_, it)| it.contradicts(hash)).map(|(id, _)| *id).collect()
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
        let votes = self.0.iter().map(|(id, hash)| format!("member {id:x} has {}", hash.value));
        Vec::from_iter(votes).join(", ")
    }
}

/// Returns the ID of the member that has responded, and its hash. `Client::hash_kv` would make a
/// new connection, which a load balancer may route to another member.
async fn request_hash(member: &Member, revision: i64) -> Result<(u64, Hash)> {
    let relay = Relay::new(&member.client, None, false);
    let request = HashKvRequest { revision }.encode_to_vec().into();
    let call = Box::pin(relay.unary(Rpc::MaintenanceHashKv, Retry::IfUnsent, request));
    let response = timeout(STALL_TIMEOUT, call).await.map_err(|_| stalled())?;
    let response = HashKvResponse::decode(response.map_err(client::Error::from)?).ok();
    let header = response.as_ref().and_then(|it| it.header);
    let header = header.filter(|header| header.cluster_id == member.probe.cluster);
    let (response, header) =
        response.zip(header).ok_or(client::Error::Unexpected("a hash of another cluster"))?;
    let revision = hashed_revision(revision, header.revision);
    let hash = Hash { value: response.hash, compact_revision: response.compact_revision, revision };
    Ok((header.member_id, hash))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tie_has_no_majority_and_another_compaction_is_no_contradiction() {
        let majority = |votes: &[(i64, u32)]| {
            let hash = |&(compact_revision, value)| Hash { value, compact_revision, revision: 9 };
            let votes = Votes((1..).zip(votes.iter().map(hash)).collect());
            votes.majority().map(|hash| (hash.hash, votes.against(&hash)))
        };
        assert_eq!(majority(&[(1, 7), (1, 8), (1, 8)]), Some((8, vec![1])));
        assert_eq!(majority(&[(1, 7), (2, 8), (2, 8)]), Some((8, vec![])));
        assert_eq!(majority(&[(1, 7)]), Some((7, vec![])));
        assert_eq!(majority(&[(1, 7), (1, 8)]), None);
        assert_eq!(majority(&[]), None);
    }
}
