//! Collects the members' KV hashes, and finds the majority.

use std::time::Duration;

use api::etcdserverpb::{HashKvRequest, HashKvResponse};
use api::service::Rpc;
use client::relay::{Relay, Retry};
use cluster::hashes::{Hash, NEWEST, tally};
use prost::Message;
use tokio::time::timeout;
use tracing::warn;

use super::members::{self, Member, WaitFor};
use super::status::Failure;
use super::{Context, FollowOptions, STALL_TIMEOUT, stalled};
use crate::time::between;
use crate::{ClusterHash, Result};

/// How long a hash check may delay the stop of a session. It may delay the start as long, or for
/// half of the command timeout if that is longer.
pub(super) const DELAY_MAX: Duration = Duration::from_secs(3);

/// The hashes of distinct members at one revision.
#[derive(Default)]
pub(super) struct MemberHashes {
    /// Each member's ID with its hash.
    by_member: Vec<(u64, Hash)>,
}

/// The members of a cluster that have responded, and their hashes.
pub(super) struct HashPoll {
    pub(super) members: Vec<Member>,
    /// The number of voters in the cluster.
    pub(super) voters: usize,
    pub(super) member_hashes: MemberHashes,
}

impl HashPoll {
    /// Finds the members, and requests their hashes at the revision that `select_revision` returns.
    /// A high-latency member may miss the first round, so a tie is retried with a round that waits
    /// for all endpoints.
    pub(super) async fn run(
        options: &FollowOptions,
        cluster: u64,
        select_revision: impl Fn(&[Member]) -> i64,
        compact_min: i64,
    ) -> Result<Self> {
        let mut wait_for = WaitFor::Majority;
        loop {
            let mut members =
                Box::pin(members::probe_endpoints_until(options, cluster, wait_for)).await?;
            let is_complete = wait_for == WaitFor::All || members.len() == options.endpoints.len();
            let voters = members::discover(options, &mut members).await;
            let member_hashes =
                MemberHashes::collect(&members, select_revision(&members), compact_min).await;
            if is_complete
                || member_hashes.by_member.is_empty()
                || member_hashes.majority().is_some()
            {
                return Ok(Self { members, voters, member_hashes });
            }
            wait_for = WaitFor::All;
        }
    }
}

impl MemberHashes {
    /// Queries the members sequentially, since hashing blocks commits in upstream etcd. Hashes that
    /// are relative to a compaction before `compact_min` are left out.
    pub(super) async fn collect(members: &[Member], revision: i64, compact_min: i64) -> Self {
        let mut hashes = Self::default();
        for member in members {
            if hashes.by_member.iter().any(|(id, _)| *id == member.probe.member) {
                continue;
            }
            let is_usable = |hash: &Hash| {
                hash.revision == revision && hash.compact_revision.max(0) >= compact_min
            };
            let mut response = request_hash(member, revision).await;
            // A member that returned the cached hash of a compaction may still be at that revision.
            if response.as_ref().is_ok_and(|(_, hash)| !is_usable(hash)) {
                response = request_hash(member, NEWEST).await;
            }
            match response {
                Ok((id, hash)) => {
                    let is_new = hashes.by_member.iter().all(|(other, _)| *other != id);
                    if is_new && is_usable(&hash) {
                        hashes.by_member.push((id, hash));
                    }
                }
                Err(error) => warn!(endpoint = member.endpoint.name, %error, "cannot get a hash"),
            }
        }
        hashes
    }

    /// The distinct hashes with their member counts, most frequent first.
    pub(super) fn distinct(&self) -> Vec<ClusterHash> {
        let to_cluster_hash = |(hash, ids): (Hash, Vec<u64>)| ClusterHash {
            revision: hash.revision,
            compact_revision: hash.compact_revision,
            hash: hash.value,
            member_count: ids.len() as u32,
        };
        tally(self.by_member.iter().copied()).into_iter().map(to_cluster_hash).collect()
    }

    /// The members that contradict a hash.
    pub(super) fn members_contradicting(&self, hash: &ClusterHash) -> Vec<u64> {
        let ClusterHash { revision, compact_revision, hash: value, .. } = *hash;
        let hash = Hash { value, compact_revision, revision };
        self.by_member
            .iter()
            .filter(|(_, other)| other.contradicts(hash))
            .map(|(id, _)| *id)
            .collect()
    }

    /// The most frequent hash, if more members have it than contradict it.
    pub(super) fn majority(&self) -> Option<ClusterHash> {
        self.distinct()
            .first()
            .copied()
            .filter(|hash| hash.member_count as usize > self.members_contradicting(hash).len())
    }

    /// Lists the hashes for a message.
    pub(super) fn describe(&self) -> String {
        let descriptions =
            self.by_member.iter().map(|(id, hash)| format!("member {id:x} has {}", hash.value));
        Vec::from_iter(descriptions).join(", ")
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
    if let Some(response) = response
        && let Some(header) = response.header
        && header.cluster_id == member.probe.cluster
    {
        return Ok((header.member_id, Hash::from_response(revision, &response)));
    }
    Err(client::Error::Unexpected("a hash of another cluster").into())
}

/// The members that a quick hash check finds to differ from the majority. A session would read its
/// backlog from their backends.
pub(super) async fn mismatched_members(context: Context<'_>, members: &[Member]) -> Vec<u64> {
    if members.len() < 3 || context.options.hash_interval.is_none() {
        return Vec::new();
    }
    // The members are queried sequentially, so their RTTs add up. A probe has measured each.
    let rtts = members.iter().map(|member| {
        between(member.probe.observed.current_until, member.probe.observed.first_seen_at)
    });
    let limit = DELAY_MAX.max(context.options.command_timeout / 2) + rtts.sum::<Duration>();
    let member_hashes =
        timeout(limit, MemberHashes::collect(members, common_revision(members), 0)).await;
    let Ok(member_hashes) = member_hashes else { return Vec::new() };
    let (_, mismatched_members) = check_member_hashes(context, &member_hashes);
    mismatched_members
}

/// A revision that all these members have applied.
pub(super) fn common_revision(members: &[Member]) -> i64 {
    members.iter().map(|member| member.probe.observed.revision).min().unwrap_or(0)
}

/// Returns the hash of the majority and the members that contradict it. Reports any disagreement.
pub(super) fn check_member_hashes(
    context: Context<'_>,
    member_hashes: &MemberHashes,
) -> (Option<ClusterHash>, Vec<u64>) {
    if let Some(hash) = member_hashes
        .distinct()
        .first()
        .filter(|hash| !member_hashes.members_contradicting(hash).is_empty())
    {
        context.status.count(Failure::HashMismatch);
        warn!(
            revision = hash.revision,
            hashes = member_hashes.describe(),
            "the members' data differs. Replace the member that is damaged"
        );
    }
    let majority = member_hashes.majority();
    (majority, majority.map_or(Vec::new(), |hash| member_hashes.members_contradicting(&hash)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tie_has_no_majority_and_another_compaction_is_no_contradiction() {
        let majority = |votes: &[(i64, u32)]| {
            let hash = |&(compact_revision, value)| Hash { value, compact_revision, revision: 9 };
            let votes = MemberHashes { by_member: (1..).zip(votes.iter().map(hash)).collect() };
            votes.majority().map(|hash| (hash.hash, votes.members_contradicting(&hash)))
        };
        assert_eq!(majority(&[(1, 7), (1, 8), (1, 8)]), Some((8, vec![1])));
        assert_eq!(majority(&[(1, 7), (2, 8), (2, 8)]), Some((8, vec![])));
        assert_eq!(majority(&[(1, 7)]), Some((7, vec![])));
        assert_eq!(majority(&[(1, 7), (1, 8)]), None);
        assert_eq!(majority(&[]), None);
    }
}
