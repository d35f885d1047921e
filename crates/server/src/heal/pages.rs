//! Checks the pages of the running member's database, and repairs them with records from its peers.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use audit::check_pages;
use backend::PageRepairer;
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;

use crate::peers::http_client::PeerHttpClient;
use crate::peers::requests::PeerRequests;
use crate::shared::fatal::fatal;
use crate::shared::heal_record::HealRecord;

#[derive(Clone)]
pub(crate) struct PageChecker {
    pub(super) requests: Arc<PeerRequests>,
    pub(crate) record: Arc<HealRecord>,
    pub(super) peer_client: PeerHttpClient,
}

impl PageChecker {
    /// Returns the corruption that could not be repaired. The member goes on serving meanwhile.
    pub(crate) async fn run(&self) -> Option<String> {
        let checker = self.clone();
        let runtime = Handle::current();
        let result = spawn_blocking(move || checker.check_and_repair(&runtime)).await;
        result.unwrap_or_else(|panic| Err(panic.to_string())).err()
    }

    fn check_and_repair(&self, runtime: &Handle) -> Result<(), String> {
        let reader = self.requests.reader();
        let result = check_pages(&reader);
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
                let peer_client = self.peer_client.clone();
                let url = url.clone();
                let cluster_id = cluster.id();
                // Spawned as a task, so that runtime shutdown cancels the request.
                let in_flight =
                    async move { peer_client.fetch_records(&url, cluster_id, request).await };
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
        check_pages(&reader)
    }
}
