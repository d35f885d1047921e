//! Collects the hashes of a [`Comparison`].

use std::sync::atomic::Ordering;

use cluster::{Cluster, Member, hex};
use futures_util::future::join_all;
use mvcc::Reader;
use replica::comparison::{Comparison, Plan, Response};
use tokio::sync::OnceCell;
use tokio::task::spawn_blocking;
use tracing::warn;

use crate::peers::http_client::PeerHttpClient;
use crate::peers::requests::PeerRequests;

/// Compares a running member with the others; see [`Query::run`].
pub(super) async fn compare(
    requests: &PeerRequests,
    plan: Plan,
    logs_failures: bool,
) -> Result<Option<Comparison>, String> {
    let query = Query {
        plan,
        cluster: &requests.state.cluster(),
        reader: &requests.reader(),
        peer_client: PeerHttpClient::new(&requests.tls, requests.limits.short_request()),
        database_bytes: requests.state.db_size.load(Ordering::Relaxed).unsigned_abs(),
        awaits_peers: true,
        logs_failures,
    };
    let Some(mut comparison) = query.run().await? else { return Ok(None) };
    if requests.linearizable_read().await.is_ok() {
        comparison.record_read(&requests.reader());
    }
    Ok(Some(comparison))
}

/// The requests of one comparison.
pub(super) struct Query<'a> {
    pub(super) plan: Plan,
    pub(super) cluster: &'a Cluster,
    pub(super) reader: &'a Reader,
    pub(super) peer_client: PeerHttpClient,
    /// The size of the local database, as an estimate of the peers'.
    pub(super) database_bytes: u64,
    /// Whether a peer is asked only once it has caught up.
    pub(super) awaits_peers: bool,
    pub(super) logs_failures: bool,
}

impl Query<'_> {
    /// Returns `None`, and hashes nothing, if no member can be asked.
    pub(super) async fn run(&self) -> Result<Option<Comparison>, String> {
        let local = OnceCell::new();
        let mut queries = Vec::new();
        for member in self.cluster.members() {
            if member.id != self.cluster.local_id() {
                queries.push(self.query(member, &local));
            }
        }
        let responses = join_all(queries).await;
        let Some(mut comparison) = local.into_inner().transpose()? else { return Ok(None) };
        comparison.responses.extend(responses.into_iter().flatten());
        Ok(Some(comparison))
    }

    /// The first query that gets this far also starts the `local` hash. All members thus hash
    /// concurrently, so that a compaction rarely intervenes.
    async fn query(
        &self,
        member: &Member,
        local: &OnceCell<Result<Comparison, String>>,
    ) -> Option<(u64, Response)> {
        let version = self.peer_client.version_of(member, self.logs_failures).await.ok()?;
        if !self.plan.asks(version.release?) {
            return None;
        }
        if self.awaits_peers {
            self.peer_client.catch_up_member(member).await?;
        }
        let (response, _) = tokio::join!(self.fetch(member), local.get_or_init(|| self.hash()));
        Some((
            member.id,
            Response { standing: version.standing, contact: version.contact, ..response? },
        ))
    }

    async fn hash(&self) -> Result<Comparison, String> {
        let reader = self.reader.clone();
        let revision = self.plan.revision;
        let result = spawn_blocking(move || Comparison::begin(&reader, revision)).await;
        result.map_err(|panic| panic.to_string())?.map_err(|error| error.to_string())
    }

    /// The request is not hedged, since the member would hash twice.
    async fn fetch(&self, member: &Member) -> Option<Response> {
        let Self { plan, cluster, database_bytes, .. } = *self;
        for url in &member.peer_urls {
            match self
                .peer_client
                .hash_to_compare(url, cluster.id(), plan.revision, database_bytes)
                .await
            {
                Ok((hash, revision)) => {
                    return Some(Response { revision, ..Response::new(hash, self.awaits_peers) });
                }
                Err(error) if self.logs_failures => warn!(
                    "local-member-id" = hex(cluster.local_id()),
                    "requested-revision" = plan.revision,
                    "remote-peer-endpoint" = url,
                    %error,
                    "failed hash kv request"
                ),
                Err(_) => {}
            }
        }
        None
    }
}
