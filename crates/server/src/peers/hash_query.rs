//! Requests the members' hashes for an audit.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use audit::{LocalHash, Plan, Response};
use cluster::{Cluster, Member, hex};
use futures_util::future::join_all;
use mvcc::Reader;
use tokio::sync::OnceCell;
use tokio::task::spawn_blocking;
use tracing::warn;

use super::http_client::{HashError, PeerHttpClient};
use super::requests::PeerRequests;

/// The requests of one comparison.
pub(crate) struct HashQuery {
    pub(crate) plan: Plan,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) reader: Reader,
    pub(crate) peer_client: PeerHttpClient,
    /// The size of the local database, as an estimate of the peers'.
    pub(crate) database_bytes: u64,
}

impl HashQuery {
    /// The query of a running member.
    pub(crate) fn new(requests: &PeerRequests, plan: Plan) -> Self {
        Self {
            plan,
            cluster: requests.state.cluster(),
            reader: requests.reader(),
            peer_client: PeerHttpClient::new(&requests.tls, requests.limits.short_request()),
            database_bytes: requests.state.db_size.load(Ordering::Relaxed).unsigned_abs(),
        }
    }

    /// Returns the local hash, unless no member could be asked, and the responses by member ID.
    pub(crate) async fn run(&self) -> (Option<Result<LocalHash, String>>, BTreeMap<u64, Response>) {
        let local = OnceCell::new();
        let peers = self.cluster.members().filter(|member| member.id != self.cluster.local_id());
        let queries = Vec::from_iter(peers.map(|member| self.query(member, &local)));
        let responses = join_all(queries).await.into_iter().flatten().collect();
        if self.plan.asks_reports {
            local.get_or_init(|| self.hash()).await;
        }
        (local.into_inner(), responses)
    }

    /// The first query that gets this far also starts the `local` hash. All members thus hash
    /// concurrently, so that a compaction rarely intervenes.
    async fn query(
        &self,
        member: &Member,
        local: &OnceCell<Result<LocalHash, String>>,
    ) -> Option<(u64, Response)> {
        let version = self.peer_client.version_of(member, self.plan.is_etcd_check).await.ok()?;
        if !self.plan.asks(version.release?) {
            return None;
        }
        let is_current =
            self.plan.awaits_peers && self.peer_client.catch_up_member(member).await.is_some();
        let mut response = Response::new(None, is_current);
        if is_current || !self.plan.awaits_peers || self.plan.asks_reports {
            let fetch = self.fetch(member, &mut response);
            tokio::join!(fetch, local.get_or_init(|| self.hash())).0?;
        }
        // The member may have installed a snapshot while it caught up.
        let version = self.peer_client.version_of(member, false).await.ok()?;
        let response =
            Response { standing: version.standing, contact: version.contact, ..response };
        version.release.map(|_| (member.id, response))
    }

    async fn hash(&self) -> Result<LocalHash, String> {
        let reader = self.reader.clone();
        let revision = self.plan.revision;
        let result = spawn_blocking(move || LocalHash::read(&reader, revision)).await;
        result.map_err(|panic| panic.to_string())?.map_err(|error| error.to_string())
    }

    /// Fills in what the member gives. Returns `None` if it is in another cluster, or fails to give
    /// its report. The requests are not hedged, since the member would hash twice.
    async fn fetch(&self, member: &Member, response: &mut Response) -> Option<()> {
        let Self { plan, database_bytes, ref cluster, ref peer_client, .. } = *self;
        let mut has_reported = !plan.asks_reports;
        for url in &member.peer_urls {
            if plan.asks_reports {
                let Some(report) = peer_client.report(url).await else { continue };
                response.report = report;
                has_reported = true;
            }
            match peer_client
                .hash_to_compare(url, cluster.id(), plan.revision, database_bytes)
                .await
            {
                Ok((hash, revision)) => {
                    response.hash = Some(hash);
                    response.revision = revision;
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
        if self.plan.is_etcd_check {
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
