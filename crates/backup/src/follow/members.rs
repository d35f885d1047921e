//! Finds the members that can serve the backup process.
//!
//! The client's own balancer takes any endpoint that is connected, even one that is partitioned,
//! hung, lagging or a learner. So the backup process gives each endpoint a client of its own, and
//! uses only those that can serve a linearizable read.

use std::ops::RangeInclusive;
use std::time::Duration;

use client::Client;
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, timeout_at};

use super::{FollowOptions, is_fatal};
use crate::{Error, RestorePoint, Result, now};

/// Once most endpoints have responded, the others get as long again, but at least this long.
const GRACE_MIN: Duration = Duration::from_millis(300);
/// How many connections are made for each member that may be behind a load balancer.
const CONNECTIONS_PER_MEMBER: usize = 3;
/// The maximum number of members to discover behind load balancers.
const DISCOVERED_MAX: usize = 6;
/// The key that a probe reads. It need not exist; its name explains the probes in the hot spots and
/// the access log.
const PROBE_KEY: &str = "(probe of etcdutl backup follow)";

/// The address of a member, or of a load balancer.
#[derive(Clone, Debug)]
pub struct Endpoint {
    /// The address, for messages.
    pub name: String,
    /// The connection to this address alone. It should have timeouts and keepalive.
    pub client: client::Config,
}

/// The result of a linearizable read.
#[derive(Clone, Copy, Debug)]
pub(super) struct Probe {
    pub(super) cluster: u64,
    pub(super) member: u64,
    /// The revision in the response, and when it was observed.
    pub(super) observed: RestorePoint,
}

impl Probe {
    pub(super) async fn send(client: &Client) -> Result<Self> {
        let current_until = now();
        let header = client.get(PROBE_KEY).count_only().await?.header.unwrap_or_default();
        let observed =
            RestorePoint { revision: header.revision, first_seen_at: now(), current_until };
        Ok(Self { cluster: header.cluster_id, member: header.member_id, observed })
    }
}

/// A connection to a member that has responded to a probe.
pub(super) struct Member {
    pub(super) endpoint: Endpoint,
    pub(super) client: Client,
    pub(super) probe: Probe,
}

/// What a member's status says about the cluster.
pub(super) struct MemberStatus {
    /// Two bounds on the cluster's [index offset](crate::lineage). It is at least the first from
    /// now on, and was at most the second when the backup process connected.
    pub(super) offset_bounds: RangeInclusive<i64>,
    /// Empty for etcd before 3.6.
    pub(super) storage_version: String,
}

impl Member {
    /// Opens a dedicated connection, so that a slowly read stream does not block other RPCs.
    pub(super) async fn connect(endpoint: &Endpoint) -> Result<Self> {
        let client = Box::pin(Client::connect(endpoint.client.clone())).await?;
        let probe = Box::pin(Probe::send(&client)).await?;
        Ok(Self { endpoint: endpoint.clone(), client, probe })
    }

    pub(super) async fn status(&self) -> Result<MemberStatus> {
        let status = Box::pin(self.client.status(&self.endpoint.name)).await?;
        let later = Box::pin(Probe::send(&self.client)).await?;
        let index_offset = |index, probe: Probe| {
            probe.observed.revision.saturating_neg().saturating_add_unsigned(index)
        };
        let offset_bounds = index_offset(status.raft_applied_index, later)
            ..=index_offset(status.raft_index, self.probe);
        Ok(MemberStatus { offset_bounds, storage_version: status.storage_version })
    }

    /// How many entries of the cluster's Raft log have made no revision, at least: one for its
    /// first leader, one to add each member, and one with which each has published its URLs.
    pub(super) async fn entries_without_revision(&self) -> Result<i64> {
        let members = Box::pin(self.client.member_list_serializable()).await?.members;
        let entries = members.iter().map(|member| 1 + i64::from(!member.client_urls.is_empty()));
        Ok(1 + entries.sum::<i64>())
    }
}

/// Connects to the members of a cluster. The result is in the order of the endpoints, and not
/// empty.
pub(super) async fn probe_endpoints(options: &FollowOptions, cluster: u64) -> Result<Vec<Member>> {
    probe_endpoints_until(options, cluster, WaitFor::Majority).await
}

/// Which endpoints to wait for. One that is down takes its whole timeout.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum WaitFor {
    Majority,
    All,
}

/// Like [`probe_endpoints`], but the caller chooses which endpoints to wait for.
pub(super) async fn probe_endpoints_until(
    options: &FollowOptions,
    cluster: u64,
    wait_for: WaitFor,
) -> Result<Vec<Member>> {
    let mut members = probe_any(options, Some(cluster), wait_for).await?;
    members.retain(|member| member.probe.cluster == cluster);
    if members.is_empty() {
        return Err(Error::OtherCluster(format!("no endpoint serves cluster {cluster:x}")));
    }
    Ok(members)
}

/// Like [`probe_endpoints_until`], but keeps the members of other clusters than `expected`.
pub(super) async fn probe_any(
    options: &FollowOptions,
    expected: Option<u64>,
    wait_for: WaitFor,
) -> Result<Vec<Member>> {
    let started_at = Instant::now();
    let attempts = options.endpoints.iter().enumerate();
    let mut attempts: FuturesUnordered<_> =
        attempts.map(async |(index, endpoint)| (index, Member::connect(endpoint).await)).collect();
    let mut responses = Vec::new();
    let mut errors = Vec::new();
    let mut deadline = None;
    loop {
        let next = match deadline {
            Some(deadline) => timeout_at(deadline, attempts.next()).await.unwrap_or(None),
            None => attempts.next().await,
        };
        match next {
            Some((index, Ok(member))) => responses.push((index, member)),
            // A malformed endpoint can never work, so fail fast.
            Some((_, Err(error @ Error::Cluster(client::Error::Endpoint { .. })))) => {
                return Err(error);
            }
            Some((_, Err(error))) => errors.push(error),
            None => break,
        }
        let is_expected_cluster =
            |member: &Member| expected.is_none_or(|id| id == member.probe.cluster);
        let matching = responses.iter().filter(|(_, member)| is_expected_cluster(member)).count();
        let has_majority = 2 * matching > options.endpoints.len();
        if has_majority && wait_for == WaitFor::Majority {
            deadline.get_or_insert_with(|| Instant::now() + started_at.elapsed().max(GRACE_MIN));
        }
    }
    responses.sort_by_key(|(index, _)| *index);
    if responses.is_empty() {
        let error = errors.into_iter().max_by_key(is_fatal);
        return Err(error.unwrap_or(client::Error::NoEndpoints.into()));
    }
    Ok(responses.into_iter().map(|(_, member)| member).collect())
}

/// Discovers members behind load balancers by opening additional connections. Returns the number of
/// voters in the cluster.
pub(super) async fn discover(options: &FollowOptions, members: &mut Vec<Member>) -> usize {
    let Some(first) = members.first() else { return 0 };
    let Ok(member_list) = first.client.member_list_serializable().await else {
        return members.len();
    };
    let voters = member_list.members.iter().filter(|member| !member.is_learner).count();
    let undiscovered = voters.saturating_sub(options.endpoints.len()).min(DISCOVERED_MAX);
    let endpoints = members.iter().map(|member| &member.endpoint).cycle();
    let attempts = endpoints.take(undiscovered * CONNECTIONS_PER_MEMBER).map(Member::connect);
    let cluster = first.probe.cluster;
    let connections = join_all(attempts).await;
    for candidate in connections.into_iter().flatten() {
        let is_new = members.iter().all(|member| member.probe.member != candidate.probe.member);
        if is_new && candidate.probe.cluster == cluster {
            members.push(candidate);
        }
    }
    voters
}
