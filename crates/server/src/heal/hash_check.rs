//! Runs a hash check ([`HashCheck`]): reads the whole database, and queries the other voters.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use backend::PageRepairer;
use heal::{HashCheck, PeerResponses, check_database};
use tokio::runtime::Handle;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::timeout;

use super::peer_query::{PeerQuerier, PeerQuery};
use crate::peers::requests::PeerRequests;
use crate::shared::fatal::fatal;
use crate::shared::heal_record::HealRecord;

/// Runs the local member's hash checks.
#[derive(Clone)]
pub(super) struct HashChecker {
    pub(super) requests: Arc<PeerRequests>,
    pub(super) record: Arc<HealRecord>,
    pub(super) querier: PeerQuerier,
}

impl HashChecker {
    /// Returns the findings. Unless `wait_for_all` is set, it does not wait for voters that cannot
    /// change a confirmation.
    pub(super) async fn run(&self, revisions: Vec<i64>, wait_for_all: bool) -> HashCheck {
        let read_result =
            timeout(self.querier.peer_client.timeout, self.requests.linearizable_read()).await;
        let is_caught_up = matches!(read_result, Ok(Ok(())));
        let Some(local_report) = self.requests.self_heal_report(&self.record).await else {
            return HashCheck::default();
        };
        let mut hash_check =
            HashCheck { is_current: is_caught_up, own: local_report, ..HashCheck::default() };

        // All members hash concurrently, so that a compaction rarely intervenes.
        let state = &self.requests.state;
        let query = PeerQuery {
            cluster_id: state.cluster_id,
            revisions: revisions.clone(),
            database_bytes: state.db_size.load(Ordering::Relaxed).unsigned_abs(),
        };
        let cluster = state.cluster();
        let mut in_flight = JoinSet::new();
        for voter in cluster.voters().filter(|voter| voter.id != cluster.local_id()) {
            let id = voter.id;
            let urls = voter.peer_urls.clone();
            let querier = self.querier.clone();
            let query = query.clone();
            in_flight.spawn(async move {
                Some((id, fetch_hash(&querier, &urls, &query, is_caught_up).await?))
            });
        }
        let hash_checker = self.clone();
        let runtime = Handle::current();
        let result =
            spawn_blocking(move || hash_checker.check_and_repair(&revisions, &runtime)).await;
        match result.unwrap_or_else(|panic| Err(panic.to_string())) {
            Ok(hashes) => hash_check.hashes = hashes,
            Err(corruption) => hash_check.damage = Some(corruption),
        }
        while (wait_for_all || !hash_check.is_confirmed(&cluster))
            && let Some(response) = in_flight.join_next().await
        {
            hash_check.peer_responses.extend(response.ok().flatten());
        }
        hash_check
    }

    /// Like [`check_database`], but repairs corrupted pages while the member goes on serving.
    fn check_and_repair(
        &self,
        revisions: &[i64],
        runtime: &Handle,
    ) -> Result<Vec<mvcc::KvHash>, String> {
        let reader = self.requests.reader();
        let result = check_database(&reader, revisions);
        if result.is_ok() || self.record.is_dry_run {
            return result;
        }
        let cluster = self.requests.state.cluster();
        let mut repairer = PageRepairer::new(bolt::ReadTx::clone(&reader.backend().snapshot()));
        // Learners come last, since they may be in a site that is distant or down.
        let members = cluster.voters().chain(cluster.members().filter(|member| member.is_learner));
        let peers = members.filter(|member| member.id != cluster.local_id());
        for url in peers.flat_map(|member| &member.peer_urls) {
            let query = |request| {
                let querier = self.querier.clone();
                let url = url.clone();
                let cluster_id = cluster.id();
                // Spawned as a task, so that runtime shutdown cancels the request.
                let in_flight =
                    async move { querier.fetch_records(&url, cluster_id, request).await };
                runtime.block_on(runtime.spawn(in_flight)).ok().flatten()
            };
            let write_result = repairer.write_pages(query);
            let is_unchanged = write_result.as_ref().is_ok_and(Vec::is_empty);
            if !is_unchanged && let Err(err) = repairer.sync() {
                fatal("self-heal: failed to sync mended pages", &err);
            }
            let repaired_pages = match write_result {
                Ok(repaired_pages) => repaired_pages,
                Err(error) => {
                    tracing::warn!(%error, "self-heal: failed to mend a page; check this member's disk");
                    break;
                }
            };
            super::log_repaired_pages(&repaired_pages);
            self.record.repaired_pages.fetch_add(repaired_pages.len() as u64, Ordering::Relaxed);
        }
        check_database(&reader, revisions)
    }
}

/// Queries a member at its first responsive URL. Without a quorum, it could not catch up.
async fn fetch_hash(
    querier: &PeerQuerier,
    urls: &[String],
    query: &PeerQuery,
    has_quorum: bool,
) -> Option<PeerResponses> {
    for url in urls {
        let is_caught_up = has_quorum && querier.peer_client.catch_up(url).await.is_ok();
        if let Some(report) = querier.fetch_hash(url, query, is_caught_up).await {
            return Some(report);
        }
    }
    None
}
