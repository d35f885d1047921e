//! Runs a hash check ([`Audit`]): reads the whole database, and queries the other voters.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use backend::Mender;
use replica::heal::{Audit, Witness, check_database};
use tokio::runtime::Handle;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::timeout;

use super::inquiry::{Inquiry, Question};
use crate::peers::requests::PeerRequests;
use crate::shared::fatal::fatal;
use crate::shared::heal_record::HealRecord;

/// Runs the local member's hash checks.
#[derive(Clone)]
pub(super) struct Auditor {
    pub(super) requests: Arc<PeerRequests>,
    pub(super) record: Arc<HealRecord>,
    pub(super) inquiry: Inquiry,
}

impl Auditor {
    /// Returns the findings. Unless `hears_all` is set, it does not wait for voters that cannot change a confirmation.
    pub(super) async fn audit(&self, revisions: Vec<i64>, hears_all: bool) -> Audit {
        let read = timeout(self.inquiry.pages.timeout, self.requests.linearizable_read()).await;
        let is_current = matches!(read, Ok(Ok(())));
        let Some(own) = self.requests.testify(&self.record).await else { return Audit::default() };
        let mut audit = Audit { is_current, own, ..Audit::default() };

        // All members hash at the same time, so that a compaction seldom comes in between.
        let state = &self.requests.state;
        let question = Question {
            cluster_id: state.cluster_id,
            revisions: revisions.clone(),
            database_bytes: state.db_size.load(Ordering::Relaxed).unsigned_abs(),
        };
        let cluster = state.cluster();
        let mut asking = JoinSet::new();
        for voter in cluster.voters().filter(|voter| voter.id != cluster.local_id()) {
            let id = voter.id;
            let urls = voter.peer_urls.clone();
            let inquiry = self.inquiry.clone();
            let question = question.clone();
            asking.spawn(
                async move { Some((id, hear(&inquiry, &urls, &question, is_current).await?)) },
            );
        }
        let auditor = self.clone();
        let runtime = Handle::current();
        let checked = spawn_blocking(move || auditor.check_and_mend(&revisions, &runtime)).await;
        match checked.unwrap_or_else(|panic| Err(panic.to_string())) {
            Ok(hashes) => audit.hashes = hashes,
            Err(damage) => audit.damage = Some(damage),
        }
        while (hears_all || !audit.is_confirmed(&cluster))
            && let Some(answer) = asking.join_next().await
        {
            audit.witnesses.extend(answer.ok().flatten());
        }
        audit
    }

    /// Like [`check_database`], but repairs corrupted pages while the member goes on serving.
    fn check_and_mend(
        &self,
        revisions: &[i64],
        runtime: &Handle,
    ) -> Result<Vec<mvcc::KvHash>, String> {
        let reader = self.requests.reader();
        let checked = check_database(&reader, revisions);
        if checked.is_ok() || self.record.is_dry_run {
            return checked;
        }
        let cluster = self.requests.state.cluster();
        let mut mender = Mender::new(bolt::ReadTx::clone(&reader.backend().snapshot()));
        // Learners come last, since they may be in a site that is distant or down.
        let members = cluster.voters().chain(cluster.members().filter(|member| member.is_learner));
        let others = members.filter(|member| member.id != cluster.local_id());
        for url in others.flat_map(|member| &member.peer_urls) {
            let ask = |question| {
                let inquiry = self.inquiry.clone();
                let url = url.clone();
                let cluster_id = cluster.id();
                // As a task, the request ends with the runtime when the member stops.
                let asking = async move { inquiry.rows(&url, cluster_id, question).await };
                runtime.block_on(runtime.spawn(asking)).ok().flatten()
            };
            let written = mender.write_pages(ask);
            let is_unchanged = written.as_ref().is_ok_and(Vec::is_empty);
            if !is_unchanged && let Err(err) = mender.sync() {
                fatal("self-heal: failed to sync mended pages", &err);
            }
            let mended = match written {
                Ok(mended) => mended,
                Err(error) => {
                    tracing::warn!(%error, "self-heal: failed to mend a page; check this member's disk");
                    break;
                }
            };
            super::log_mended(&mended);
            self.record.mended.fetch_add(mended.len() as u64, Ordering::Relaxed);
        }
        check_database(&reader, revisions)
    }
}

/// Queries a member at its first responsive URL. Without a quorum, it could not catch up.
async fn hear(
    inquiry: &Inquiry,
    urls: &[String],
    question: &Question,
    has_quorum: bool,
) -> Option<Witness> {
    for url in urls {
        let is_current = has_quorum && inquiry.pages.catch_up(url).await.is_ok();
        if let Some(witness) = inquiry.hear(url, question, is_current).await {
            return Some(witness);
        }
    }
    None
}
