//! Peer requests of a healing member. etcd serves all these endpoints except those for history and
//! data.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::{Duration, Instant};

use api::http::PeerEndpoint;
use audit::{PeerHash, PeerReport, Response};
use bytes::Bytes;
use cluster::{Cluster, Contact, Member, PeerRelease, TimeLimits};
use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use heal::{Answer, Precheck, Round};
use platform::OsDisk;
use tokio::time::timeout;
use transport::{Call, Download, PeerUrl, SUCCESSOR_HEADER};

use crate::peers::http_client::{
    HashError, JOINING_MESSAGE, NO_DATA_MESSAGE, PeerHttpClient, PeerHttpError, cluster_id,
    expect_status,
};

/// The revision of the first write.
const FIRST_WRITE_REVISION: i64 = 2;

/// The response of a member that knows its cluster, but has no usable data.
pub(super) const HEALING_MESSAGE: &str = "this member waits to heal";
/// Why a URL has no `/members` endpoint.
const NOT_A_PEER_PORT: &str = "status 404: this is not a peer port. Is it the one for clients?";

/// The revision at which [`PeerHttpClient::query_all`] fetches hashes.
#[derive(Clone, Copy, Debug)]
pub(super) struct HashTarget {
    pub(super) revision: i64,
    /// The size of the local database, as an estimate of the peer's.
    pub(super) database_bytes: u64,
}

/// The result of [`PeerHttpClient::query_all`].
#[derive(Debug, Default)]
pub(super) struct QueryResults {
    pub(super) responses: Round,
    /// Why the other URLs did not respond.
    pub(super) failures: Vec<String>,
    /// The URLs that have responded, even if only with an error.
    pub(super) reachable_urls: BTreeSet<String>,
    /// The longest time that a member has spent on its hash.
    pub(super) hash_duration: Duration,
}

/// A member's response, with its cluster's fencing state.
struct PeerResponse {
    membership: Answer,
    /// Whether the member knows that its cluster was fenced by a failover.
    is_fenced: bool,
}

impl PeerHttpClient {
    /// Fetches the member list from all URLs concurrently. Given a `hash_target`, it also fetches
    /// their hashes.
    pub(super) async fn query_all(
        &self,
        urls: BTreeSet<String>,
        hash_target: Option<HashTarget>,
    ) -> QueryResults {
        let query = |url: String| async move {
            let result = self.query_member(&url).await;
            let started_at = Instant::now();
            let membership = result.as_ref().ok().map(|response| &response.membership);
            let report = self.fetch_responder_hash(&url, membership, hash_target).await;
            (url, result, report, started_at.elapsed())
        };
        let mut results = QueryResults::default();
        for (url, result, report, hash_duration) in join_all(urls.into_iter().map(query)).await {
            results.hash_duration = results.hash_duration.max(hash_duration);
            results.responses.peer_responses.extend(report.map(|report| (url.clone(), report)));
            if !matches!(result, Err(PeerHttpError::Unreachable(_))) {
                results.reachable_urls.insert(url.clone());
            }
            if matches!(&result, Err(PeerHttpError::Status { status: 503, body }) if body == JOINING_MESSAGE)
            {
                results.responses.waiting_urls.insert(url.clone());
            }
            match result {
                Ok(PeerResponse { membership, is_fenced }) => {
                    if is_fenced {
                        results.responses.superseded_urls.insert(url.clone());
                    }
                    results.responses.answers.insert(url, membership);
                }
                Err(PeerHttpError::Status { status: 404, .. }) => {
                    results.failures.push(format!("{url}: {NOT_A_PEER_PORT}"))
                }
                Err(reason) => results.failures.push(format!("{url}: {reason}")),
            }
        }
        results
    }

    /// Records in `responses` which peers run quorate, which are standbys, and the cluster version.
    pub(super) async fn query_releases(&self, urls: BTreeSet<String>, responses: &mut Round) {
        let versions = join_all(urls.iter().map(|url| self.version(url))).await;
        for (url, response) in urls.into_iter().zip(versions) {
            let Ok(response) = response else { continue };
            let is_healing = response.status == 503
                && [NO_DATA_MESSAGE, JOINING_MESSAGE, HEALING_MESSAGE]
                    .contains(&response.text.trim());
            if !matches!(response.contact, Contact::Silent | Contact::Ordinary) {
                responses.standby_urls.insert(url.clone());
            }
            if is_healing || matches!(response.release, Some(PeerRelease::Quorate { .. })) {
                responses.quorate_urls.insert(url);
            }
            responses.cluster_version = responses.cluster_version.max(response.cluster);
        }
    }

    /// The voters' self-healing reports, by URL. After [`TimeLimits::GRACE`], this waits only for
    /// voters that could block the member's admission.
    pub(super) async fn fetch_reports(
        &self,
        precheck_state: &Precheck<OsDisk>,
    ) -> BTreeMap<String, PeerReport> {
        let started_at = Instant::now();
        let mut pending_urls = BTreeSet::from_iter(precheck_state.urls());
        let query = |url: String| async move { (self.fetch_report(&url).await, url) };
        let mut in_flight: FuturesUnordered<_> = pending_urls.iter().cloned().map(query).collect();
        let mut reports = BTreeMap::new();
        loop {
            let next = if precheck_state.is_in_doubt(&reports, &pending_urls) {
                in_flight.next().await
            } else {
                let remaining = TimeLimits::GRACE.saturating_sub(started_at.elapsed());
                timeout(remaining, in_flight.next()).await.ok().flatten()
            };
            let Some((heal_report, url)) = next else { return reports };
            pending_urls.remove(&url);
            reports.extend(heal_report.map(|heal_report| (url, heal_report)));
        }
    }

    pub(super) async fn fetch_report(&self, url: &str) -> Option<PeerReport> {
        self.report(url).await.flatten()
    }

    /// Fetches a member's view of the membership, and determines whether it is up to date.
    async fn query_member(&self, url: &str) -> Result<PeerResponse, PeerHttpError> {
        let response = self.get(url, PeerEndpoint::Members).await?;
        let is_fenced = response.headers.contains_key(SUCCESSOR_HEADER);
        let cached_view = match read_members_and_denylist(response) {
            Err(PeerHttpError::Status { status: 503, body }) if body == NO_DATA_MESSAGE => {
                return Ok(PeerResponse { membership: Answer::Empty, is_fenced: false });
            }
            result => result?,
        };
        // A cluster that is bootstrapping may have no leader, and a read would wait for one.
        let membership = if !cached_view.members().any(Member::is_published) {
            self.probe_for_keys(url, cached_view).await?
        } else if self.catch_up(url).await.is_err() {
            Answer::Stale(cached_view)
        } else {
            Answer::Current(read_members_and_denylist(self.get(url, PeerEndpoint::Members).await?)?)
        };
        Ok(PeerResponse { membership, is_fenced })
    }

    /// Checks whether a member has keys even though its cluster has never served clients.
    async fn probe_for_keys(&self, url: &str, cluster: Cluster) -> Result<Answer, PeerHttpError> {
        // A member with a large database is slow to hash it, but one without keys responds at once.
        let hash = self.hash(url, cluster.id(), FIRST_WRITE_REVISION).await;
        if matches!(hash, Ok((PeerHash::Future, _))) {
            return Ok(Answer::Stale(cluster));
        }
        // The keys may also have been written since the first response, or the member may be gone.
        let cluster = self.members(url).await?;
        let has_served = cluster.members().any(Member::is_published);
        Ok(if has_served { Answer::Stale(cluster) } else { Answer::Restored(cluster) })
    }

    /// Fetches the self-healing report and the hash of a member that has given its member list.
    async fn fetch_responder_hash(
        &self,
        url: &str,
        membership: Option<&Answer>,
        hash_target: Option<HashTarget>,
    ) -> Option<Response> {
        let HashTarget { revision, database_bytes } = hash_target?;
        let (cluster, is_caught_up) = match membership? {
            Answer::Empty => return None,
            Answer::Restored(cluster) | Answer::Stale(cluster) => (cluster, false),
            Answer::Current(cluster) => (cluster, true),
        };
        let report = self.report(url).await?;
        let result = self.hash_to_compare(url, cluster.id(), revision, database_bytes);
        let hash = match result.await {
            Err(HashError::OtherCluster) => return None,
            result => result.ok().map(|(hash, _)| hash),
        };
        let standing = self.version(url).await.ok()?.standing;
        Some(Response { report, standing, ..Response::new(hash, is_caught_up) })
    }

    pub(super) async fn propose(
        &self,
        url: &str,
        cluster_id: u64,
        message: &raft::Message,
    ) -> Result<(), PeerHttpError> {
        let url = PeerUrl::parse(url).map_err(io::Error::other)?;
        // A proposal must not be sent twice, so it gets a connection of its own.
        let call = Call::raft(url, cluster_id, message, self.timeout);
        expect_status(call.with_tls(Some(&self.tls)).send().await?, 204).map(drop)
    }

    /// Sends the repair request of a [`backend::PageRepairer`] to a member.
    pub(super) async fn fetch_records(
        &self,
        url: &str,
        cluster_id: u64,
        request: Bytes,
    ) -> Option<Bytes> {
        let call = Call::records(PeerUrl::parse(url).ok()?, cluster_id, request, self.timeout);
        let response = self.connections.send(call).await.ok()?;
        if response.status == 200 { Some(response.body) } else { None }
    }

    /// Requests a member's database.
    pub(super) async fn download_database(
        &self,
        url: &str,
        cluster_id: u64,
    ) -> io::Result<Download> {
        let url = PeerUrl::parse(url).map_err(io::Error::other)?;
        Download::begin(url, Some(&self.tls), cluster_id, self.timeout).await
    }
}

fn read_members_and_denylist(response: transport::Answer) -> Result<Cluster, PeerHttpError> {
    let response = expect_status(response, 200)?;
    Ok(Cluster::from_page(cluster_id(&response)?, &response.body)?)
}
