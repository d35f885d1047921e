//! The periodic hash check: compares the members' KV hashes, and records them for
//! `verify --restore`.
//!
//! All segments of a session come from one member. If that differs from the majority, the session
//! ends, and the next one takes a base from another member.

use std::convert::Infallible;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};
use tracing::warn;

use super::Context;
use super::member_hashes::{DELAY_MAX, HashPoll, check_member_hashes, common_revision};
use super::members::{Member, Probe};
use super::recorder::FlushProgress;
use super::start::SessionHistory;
use crate::format::RecordedHash;
use crate::time::between;
use crate::{ClusterHash, Error, Result};

/// The interval between checks, as a multiple of the last check's duration, so that a large
/// database is hashed less often.
const INTERVAL_FACTOR: u32 = 1000;
/// The same multiple after a check in which no member returned a hash, such as during an election.
const RETRY_INTERVAL_FACTOR: u32 = 10;
/// The maximum number of hashes in the head. Earlier recovery points rely on the hashes of their
/// base snapshots.
const HASHES_MAX: usize = 12;
/// Apart from the newest, the hashes in the head are at least this far apart.
const HASH_SPACING_MIN: Duration = Duration::from_secs(2 * 3600);

pub(super) struct HashChecker<'a> {
    context: Context<'a>,
    /// A probe of the member that sends the revisions.
    source: Probe,
    /// The revision of the last hash check.
    revision: i64,
    flush_progress: watch::Receiver<FlushProgress>,
    hashes: watch::Sender<Vec<RecordedHash>>,
    history: &'a SessionHistory,
}

impl<'a> HashChecker<'a> {
    pub(super) fn new(
        context: Context<'a>,
        source: Probe,
        flush_progress: watch::Receiver<FlushProgress>,
        hashes: watch::Sender<Vec<RecordedHash>>,
        history: &'a SessionHistory,
    ) -> Self {
        let revision = hashes.borrow().last().map_or(0, |hash| hash.revision);
        Self { context, source, revision, flush_progress, hashes, history }
    }

    pub(super) async fn run(&mut self) -> Result<Infallible> {
        let options = self.context.options;
        let Some(interval_max) = options.hash_interval else { return std::future::pending().await };
        let interval_min = options.flush_interval.saturating_mul(2);
        // A new source member is checked soon, but a new session never postpones a scheduled check.
        let first_check_at = Instant::now() + interval_min.min(interval_max);
        let mut next_check_at = self
            .history
            .next_hash_check_at
            .get()
            .map_or(first_check_at, |next_check_at| next_check_at.min(first_check_at));
        loop {
            self.history.next_hash_check_at.set(Some(next_check_at));
            sleep_until(next_check_at).await;
            let changed = self
                .flush_progress
                .wait_for(|flush_progress| flush_progress.revision > self.revision);
            changed.await.map(drop).expect("the recorder outlives this loop");
            let started_at = Instant::now();
            let previous = self.revision;
            let hash = self.compare(i64::MAX).await?;
            let factor =
                if self.revision == previous { RETRY_INTERVAL_FACTOR } else { INTERVAL_FACTOR };
            let interval = interval_min.max(started_at.elapsed().saturating_mul(factor));
            next_check_at = Instant::now() + interval.min(interval_max);
            if let Some(hash) = hash {
                // Until the revision is stored, a restored cluster could reuse its number for
                // different changes.
                let caught_up = self
                    .flush_progress
                    .wait_for(|flush_progress| flush_progress.revision >= hash.revision);
                caught_up.await.map(drop).expect("the recorder outlives this loop");
                self.record(hash).await;
            }
        }
    }

    /// Records the hash of the last stored revision, if that takes little time.
    pub(super) async fn finish(&mut self) {
        let revision = self.flush_progress.borrow().revision;
        let is_recorded = self.hashes.borrow().last().is_some_and(|last| last.revision >= revision);
        if is_recorded || self.context.options.hash_interval.is_none() {
            return;
        }
        match timeout(DELAY_MAX, self.compare(revision)).await {
            Ok(Ok(Some(hash))) => self.record(hash).await,
            Ok(Err(error)) => warn!(%error, "the last segments may be wrong"),
            _ => {}
        }
    }

    /// Returns the hash of the majority. Fails if the source of the segments contradicts it.
    async fn compare(&mut self, revision_max: i64) -> Result<Option<ClusterHash>> {
        let options = self.context.options;
        let select_revision = |members: &[Member]| common_revision(members).min(revision_max);
        let poll_result = HashPoll::run(options, self.source.cluster, select_revision, 0).await;
        // The probes report an outage.
        let Ok(HashPoll { members, member_hashes, .. }) = poll_result else { return Ok(None) };
        if !member_hashes.distinct().is_empty() {
            self.revision = select_revision(&members);
        }
        let (majority, mismatched_members) = check_member_hashes(self.context, &member_hashes);
        if mismatched_members.contains(&self.source.member) {
            self.history.new_snapshot_reason.set(Some("segments came from a damaged member"));
            return Err(Error::Inconsistent(format!(
                "the segments came from member {:x}, whose data differs from the majority's. Check them with `backup verify`",
                self.source.member
            )));
        }
        Ok(majority)
    }

    async fn record(&self, hash: ClusterHash) {
        let hash = match RecordedHash::pack(self.context.writer.store, hash).await {
            Ok(hash) => hash,
            Err(error) => return warn!(%error, "cannot record a hash"),
        };
        self.hashes.send_modify(|hashes| {
            if let [.., earlier, last] = &hashes[..]
                && between(earlier.time, last.time) < HASH_SPACING_MIN
            {
                hashes.pop();
            }
            hashes.push(hash);
            hashes.drain(..hashes.len().saturating_sub(HASHES_MAX));
        });
    }
}
