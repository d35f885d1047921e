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
use super::clock::Probe;
use super::members::Member;
use super::recorder::Stored;
use super::start::SessionHistory;
use super::status::Failure;
use super::votes::{Ballot, Votes};
use crate::hash::RecordedHash;
use crate::time::between;
use crate::{ClusterHash, Error, Result};

/// The interval between checks, as a multiple of the last check's duration, so that a large
/// database is hashed less often.
const PAUSE_PER_COST: u32 = 1000;
/// The same multiple after a check in which no member returned a hash, such as during an election.
const RETRY_PER_COST: u32 = 10;
/// The maximum number of hashes in the head. Earlier recovery points rely on the hashes of their
/// base snapshots.
const HASHES_MAX: usize = 12;
/// Apart from the newest, the hashes in the head are at least this far apart.
const SPACING: Duration = Duration::from_secs(2 * 3600);
/// How long a hash check may delay the start or the stop of a session.
const DELAY_MAX: Duration = Duration::from_secs(3);

pub(super) struct HashChecker<'a> {
    context: Context<'a>,
    /// A probe of the member that sends the revisions.
    source: Probe,
    /// The revision of the last hash check.
    revision: i64,
    stored: watch::Receiver<Stored>,
    hashes: watch::Sender<Vec<RecordedHash>>,
    past: &'a SessionHistory,
}

impl<'a> HashChecker<'a> {
    pub(super) fn new(
        context: Context<'a>,
        source: Probe,
        stored: watch::Receiver<Stored>,
        hashes: watch::Sender<Vec<RecordedHash>>,
        past: &'a SessionHistory,
    ) -> Self {
        let revision = hashes.borrow().last().map_or(0, |hash| hash.revision);
        Self { context, source, revision, stored, hashes, past }
    }

    pub(super) async fn run(&mut self) -> Result<Infallible> {
        let options = self.context.options;
        let Some(pause_max) = options.hash_interval else { return std::future::pending().await };
        let pause_min = options.flush_interval.saturating_mul(2);
        // A new source member is checked soon, but a new session never postpones a scheduled check.
        let soon = Instant::now() + pause_min.min(pause_max);
        let mut due = self.past.hash_check_due.get().map_or(soon, |due| due.min(soon));
        loop {
            self.past.hash_check_due.set(Some(due));
            sleep_until(due).await;
            let changed = self.stored.wait_for(|stored| stored.revision > self.revision);
            changed.await.map(drop).expect("the recorder outlives this loop");
            let begun = Instant::now();
            let previous = self.revision;
            let hash = self.compare(i64::MAX).await?;
            let factor = if self.revision == previous { RETRY_PER_COST } else { PAUSE_PER_COST };
            let pause = pause_min.max(begun.elapsed().saturating_mul(factor));
            due = Instant::now() + pause.min(pause_max);
            if let Some(hash) = hash {
                // Until the revision is stored, a restored cluster could reuse its number for
                // different changes.
                let caught_up = self.stored.wait_for(|stored| stored.revision >= hash.revision);
                caught_up.await.map(drop).expect("the recorder outlives this loop");
                self.record(hash).await;
            }
        }
    }

    /// Records the hash of the last stored revision, if that takes little time.
    pub(super) async fn finish(&mut self) {
        let revision = self.stored.borrow().revision;
        let is_recorded = self.hashes.borrow().last().is_some_and(|it| it.revision >= revision);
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
        let choose = |members: &[Member]| common_revision(members).min(revision_max);
        let ballot = Ballot::hold(options, self.source.cluster, choose, 0).await;
        // The probes report an outage.
        let Ok(Ballot { members, votes, .. }) = ballot else { return Ok(None) };
        if !votes.tally().is_empty() {
            self.revision = choose(&members);
        }
        let (majority, dissenters) = check_votes(self.context, &votes);
        if dissenters.contains(&self.source.member) {
            self.past.needs_base.set(Some("segments came from a damaged member"));
            return Err(Error::Disputed(format!(
                "the segments came from member {:x}, whose data differs from the majority's. Check them with `backup verify`",
                self.source.member
            )));
        }
        Ok(majority)
    }

    async fn record(&self, hash: ClusterHash) {
        let hash = match RecordedHash::seal(self.context.writer.store, hash).await {
            Ok(hash) => hash,
            Err(error) => return warn!(%error, "cannot record a hash"),
        };
        self.hashes.send_modify(|hashes| {
            if let [.., earlier, last] = &hashes[..]
                && between(earlier.time, last.time) < SPACING
            {
                hashes.pop();
            }
            hashes.push(hash);
            hashes.drain(..hashes.len().saturating_sub(HASHES_MAX));
        });
    }
}

/// The members that a quick hash check finds to differ from the majority. A session would read its
/// backlog from their backends.
pub(super) async fn dissenters(context: Context<'_>, members: &[Member]) -> Vec<u64> {
    if members.len() < 3 || context.options.hash_interval.is_none() {
        return Vec::new();
    }
    // The members are queried sequentially, so their RTTs add up. A probe has measured each.
    let distances = members.iter().map(|it| between(it.probe.mark.until, it.probe.mark.reached));
    let limit = DELAY_MAX + distances.sum::<Duration>();
    let votes = timeout(limit, Votes::collect(members, common_revision(members), 0)).await;
    let Ok(votes) = votes else { return Vec::new() };
    let (_, dissenters) = check_votes(context, &votes);
    dissenters
}

/// A revision that all these members have applied.
fn common_revision(members: &[Member]) -> i64 {
    members.iter().map(|member| member.probe.mark.revision).min().unwrap_or(0)
}

/// Returns the hash of the majority and the members that contradict it. Reports any disagreement.
fn check_votes(context: Context<'_>, votes: &Votes) -> (Option<ClusterHash>, Vec<u64>) {
    if let Some(hash) = votes.tally().first().filter(|hash| !votes.against(hash).is_empty()) {
        context.status.count(Failure::Dispute);
        warn!(
            revision = hash.revision,
            hashes = votes.describe(),
            "the members' data differs. Replace the member that is damaged"
        );
    }
    let majority = votes.majority();
    (majority, majority.map_or(Vec::new(), |hash| votes.against(&hash)))
}
