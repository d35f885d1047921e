//! Collects the hashes of a [`Comparison`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use api::http::PeerEndpoint;
use bytes::Bytes;
use cluster::{Cluster, Member, hex};
use futures_util::future::join_all;
use mvcc::Reader;
use replica::comparison::{Comparison, Plan, Response};
use tokio::sync::OnceCell;
use tokio::task::spawn_blocking;
use tracing::warn;

use crate::peers::http_client::{HashError, PeerHttpClient};
use crate::peers::requests::PeerRequests;

/// The requests of one comparison.
pub(crate) struct Query {
    pub(super) plan: Plan,
    pub(super) cluster: Arc<Cluster>,
    pub(super) reader: Reader,
    pub(super) peer_client: PeerHttpClient,
    /// The size of the local database, as an estimate of the peers'.
    pub(super) database_bytes: u64,
    /// Whether each peer is asked to catch up first.
    pub(super) awaits_peers: bool,
    /// The endpoint of a report that is fetched before each hash. A peer is then asked even if it
    /// has not caught up, and the local data is hashed even if no peer responds.
    pub(super) report: Option<PeerEndpoint>,
    pub(super) logs_failures: bool,
}

/// The result of a [`Query`].
#[derive(Default)]
pub(crate) struct Answers {
    /// `None` if no member could be asked, or if the local hash has failed.
    pub(crate) comparison: Option<Comparison>,
    /// Why the local hash has failed.
    pub(super) failure: Option<String>,
    /// The responses by member ID, each with the report of a member that has one.
    pub(crate) peers: BTreeMap<u64, (Response, Option<Bytes>)>,
}

impl Query {
    /// The query of a running member.
    pub(crate) fn new(requests: &PeerRequests, plan: Plan) -> Self {
        Self {
            plan,
            cluster: requests.state.cluster(),
            reader: requests.reader(),
            peer_client: PeerHttpClient::new(&requests.tls, requests.limits.short_request()),
            database_bytes: requests.state.db_size.load(Ordering::Relaxed).unsigned_abs(),
            awaits_peers: true,
            report: None,
            logs_failures: false,
        }
    }

    /// Also fetches the members' reports. Without a quorum, none of them could catch up.
    pub(crate) fn with_reports(self, endpoint: PeerEndpoint, has_quorum: bool) -> Self {
        Self { report: Some(endpoint), awaits_peers: has_quorum, ..self }
    }

    /// Like [`Query::run`], and then lets the member catch up with the responses.
    pub(crate) async fn compare(&self, requests: &PeerRequests) -> Answers {
        let standing = requests.findings.standing();
        let mut answers = self.run().await;
        if let Some(comparison) = &mut answers.comparison {
            comparison.standing = standing;
            if self.awaits_peers && requests.linearizable_read().await.is_ok() {
                comparison.record_read(&requests.reader());
            }
        }
        answers
    }

    pub(super) async fn run(&self) -> Answers {
        let local = OnceCell::new();
        let peers = self.cluster.members().filter(|member| member.id != self.cluster.local_id());
        let queries = Vec::from_iter(peers.map(|member| self.query(member, &local)));
        let peers = BTreeMap::from_iter(join_all(queries).await.into_iter().flatten());
        if self.report.is_some() {
            local.get_or_init(|| self.hash()).await;
        }
        let mut answers = Answers { peers, ..Answers::default() };
        match local.into_inner() {
            Some(Ok(mut comparison)) => {
                comparison.responses.extend(answers.peers.iter().map(|(id, peer)| (*id, peer.0)));
                answers.comparison = Some(comparison);
            }
            Some(Err(failure)) => answers.failure = Some(failure),
            None => {}
        }
        answers
    }

    /// The first query that gets this far also starts the `local` hash. All members thus hash
    /// concurrently, so that a compaction rarely intervenes.
    async fn query(
        &self,
        member: &Member,
        local: &OnceCell<Result<Comparison, String>>,
    ) -> Option<(u64, (Response, Option<Bytes>))> {
        let version = self.peer_client.version_of(member, self.logs_failures).await.ok()?;
        if !self.plan.asks(version.release?) {
            return None;
        }
        let is_current =
            self.awaits_peers && self.peer_client.catch_up_member(member).await.is_some();
        let mut response = Response::new(None, is_current);
        let mut report = None;
        if is_current || !self.awaits_peers || self.report.is_some() {
            let fetch = self.fetch(member, &mut response, &mut report);
            tokio::join!(fetch, local.get_or_init(|| self.hash())).0?;
        }
        // The member may have installed a snapshot while it caught up.
        let version = self.peer_client.version_of(member, false).await.ok()?;
        let response =
            Response { standing: version.standing, contact: version.contact, ..response };
        version.release.map(|_| (member.id, (response, report)))
    }

    async fn hash(&self) -> Result<Comparison, String> {
        let reader = self.reader.clone();
        let revision = self.plan.revision;
        let result = spawn_blocking(move || Comparison::begin(&reader, revision)).await;
        result.map_err(|panic| panic.to_string())?.map_err(|error| error.to_string())
    }

    /// Fills in what the member gives. Returns `None` if it is in another cluster, or fails to give
    /// its report. The requests are not hedged, since the member would hash twice.
    async fn fetch(
        &self,
        member: &Member,
        response: &mut Response,
        report: &mut Option<Bytes>,
    ) -> Option<()> {
        let Self { plan, database_bytes, ref cluster, ref peer_client, .. } = *self;
        let mut has_reported = self.report.is_none();
        for url in &member.peer_urls {
            if let Some(endpoint) = self.report {
                match peer_client.get(url, endpoint).await {
                    Ok(answer) if answer.status == 200 => *report = Some(answer.body),
                    Ok(answer) if answer.status == 404 => {}
                    _ => continue,
                }
                has_reported = true;
            }
            match peer_client
                .hash_to_compare(url, cluster.id(), plan.revision, database_bytes)
                .await
            {
                Ok((hash, revision)) => {
                    *response = Response { hash: Some(hash), revision, ..*response };
                    break;
                }
                Err(error) => {
                    self.log_failure(url, &error);
                    if error == HashError::OtherCluster {
                        return None;
                    }
                }
            }
        }
        has_reported.then_some(())
    }

    fn log_failure(&self, url: &str, error: &HashError) {
        if self.logs_failures {
            warn!(
                "local-member-id" = hex(self.cluster.local_id()),
                "requested-revision" = self.plan.revision,
                "remote-peer-endpoint" = url,
                %error,
                "failed hash kv request"
            );
        }
    }
}
