//! Carries out an [`Audit`]: reads the whole database, and fetches the hashes of the voters.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster::hex;
use mvcc::KvHash;
use replica::heal::{self, Audit, Comparison, PeerHash, Verdict};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::timeout;

use super::survey::Survey;
use crate::corruption::hashes::{self, Refusal};
use crate::peer_requests::PeerRequests;

/// The least speed at which a member is expected to hash its database, in bytes per second.
const HASH_SPEED_MIN: u64 = 20 << 20;

/// Audits the local member.
#[derive(Clone)]
pub(super) struct Auditor {
    pub(super) requests: Arc<PeerRequests>,
    pub(super) survey: Survey,
}

impl Auditor {
    /// Returns the result, or the damage that was found. Waits for all voters only if `hears_all` is set.
    pub(super) async fn audit(&self, revisions: &[i64], hears_all: bool) -> Result<Audit, String> {
        let read = timeout(self.survey.timeout, self.requests.linearizable_read()).await;
        let mut audit = Audit { is_current: matches!(read, Ok(Ok(()))), ..Audit::default() };
        for revision in revisions {
            let Some(comparison) = self.compare(*revision, hears_all).await? else { break };
            audit.comparisons.push(comparison);
        }
        let reader = self.requests.reader();
        let checked = spawn_blocking(move || heal::check_pages(reader.backend())).await;
        checked.map_err(|panic| panic.to_string())??;
        Ok(audit)
    }

    /// All members hash at the same time, so that a compaction seldom comes in between.
    async fn compare(&self, revision: i64, hears_all: bool) -> Result<Option<Comparison>, String> {
        let cluster = self.requests.state.cluster();
        let mut asking = JoinSet::new();
        for voter in cluster.voters().filter(|voter| voter.id != cluster.local_id()) {
            let (auditor, id, urls) = (self.clone(), voter.id, voter.peer_urls.clone());
            asking.spawn(async move { Some((id, auditor.ask(&urls, revision).await?)) });
        }
        let reader = self.requests.reader();
        let local = spawn_blocking(move || heal::local_hash(&reader, revision)).await;
        let Some(local) = local.map_err(|panic| panic.to_string())?? else { return Ok(None) };
        let mut comparison = Comparison::new(cluster.local_id(), local);
        while (hears_all
            || matches!(comparison.verdict(&cluster), Verdict::Unknown | Verdict::Disputed))
            && let Some(answer) = asking.join_next().await
        {
            if let Ok(Some((id, hash))) = answer {
                comparison.add(id, hash);
            }
        }
        Ok(Some(comparison))
    }

    async fn ask(&self, urls: &[String], revision: i64) -> Option<PeerHash> {
        for url in urls {
            let mut answer = self.fetch(url, revision).await;
            if answer == Err(Refusal::Future) && self.survey.catch_up(url).await {
                answer = self.fetch(url, revision).await;
                if answer == Err(Refusal::Future) {
                    return Some(PeerHash::Lacking);
                }
            }
            if let Ok(hash) = answer {
                return Some(PeerHash::Known(hash));
            }
        }
        None
    }

    async fn fetch(&self, url: &str, revision: i64) -> Result<KvHash, Refusal> {
        let state = &self.requests.state;
        let bytes = state.db_size.load(Ordering::Relaxed).unsigned_abs();
        let limit = self.requests.timeout + Duration::from_secs(bytes / HASH_SPEED_MIN);
        let cluster_id = hex(state.cluster_id);
        let answer = hashes::fetch(url, &cluster_id, revision, limit, &self.survey.tls).await?;
        // etcd 3.5 does not say which revision it has hashed.
        let revision = match (answer.hash_revision, revision) {
            (0, 0) => answer.revision,
            (0, asked) => asked,
            (hashed, _) => hashed,
        };
        Ok(KvHash { hash: answer.hash, compact_revision: answer.compact_revision, revision })
    }
}
