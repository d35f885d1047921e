//! Schedules base snapshots, and adds each to the timeline once its parts are uploaded.

use std::cell::Cell;
use std::convert::Infallible;
use std::rc::Rc;

use client::Client;
use futures_util::future::{FutureExt, LocalBoxFuture};
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::{info, warn};

use super::Context;
use super::patrol::LossDetector;
use super::recorder::Stored;
use super::start::SessionHistory;
use super::transfer::{PAUSE_MAX, Transfer, Transferred};
use crate::format::BaseList;
use crate::name::{Kind, Name};
use crate::time::between;
use crate::{Base, Mark, Nanos, Result, Timeline, TimelineId, leftovers, now};

/// A base snapshot is due when the segments since the last one exceed both its size and this
/// minimum. That bounds the restore time and the size of the restored database.
const SEGMENTS_BYTES_MIN: u64 = 256 << 20;
/// How many bases the head may list, and how many of them stay when the others are moved out.
const HEAD_BASES_MAX: usize = 8;
const HEAD_BASES_MIN: usize = 2;

/// A base snapshot in progress. It outlives sessions, since a large one may span a leader change.
pub(super) struct Pending<'a> {
    transfer: LocalBoxFuture<'a, Result<Transferred>>,
    /// The request in [`SessionHistory::needs_base`] that it fulfils.
    request: Option<&'static str>,
    /// See [`Transfer::revision_max`].
    revision_max: Rc<Cell<i64>>,
}

impl Pending<'_> {
    /// Records the revision up to which a new session has checked the history. After it, a cluster
    /// that was restored or started with `--force-new-cluster` may diverge from the snapshot.
    pub(super) fn limit_to(&self, revision: i64) {
        self.revision_max.update(|max| max.min(revision));
    }

    pub(super) fn abandon(self, past: &SessionHistory) {
        past.needs_base.set(past.needs_base.get().or(self.request));
    }
}

pub(super) struct Bases<'a, 'session> {
    context: Context<'a>,
    past: &'session SessionHistory,
    id: TimelineId,
    newest: Option<Base>,
    patrol: LossDetector,
    /// When the newest base was taken, or last found to be still in the store.
    renewed: Nanos,
    /// The value of [`Stored::bytes`] at which the next base is due.
    due_at_bytes: u64,
    stored: watch::Receiver<Stored>,
    /// The bases that the head lists.
    marks: watch::Sender<Vec<Mark>>,
}

impl<'a, 'session> Bases<'a, 'session> {
    pub(super) fn new(
        context: Context<'a>,
        mut timeline: Timeline,
        stored: watch::Receiver<Stored>,
        marks: watch::Sender<Vec<Mark>>,
        past: &'session SessionHistory,
    ) -> Self {
        let newest = timeline.bases.pop();
        let due_at_bytes = newest.as_ref().map_or(0, |base| {
            // Earlier releases did not record this count, so the compressed sizes serve as a lower
            // bound.
            let later = timeline
                .objects
                .entries(Kind::Segment.first_name(base.mark.revision.saturating_add(1)));
            let sizes = later.map_while(Result::ok).map(|entry| entry.bytes);
            let left = sizes.fold(base.bytes.max(SEGMENTS_BYTES_MIN), u64::saturating_sub);
            due_at_bytes(base).min(stored.borrow().bytes.saturating_add(left))
        });
        let renewed = newest.as_ref().map_or(0, |base| base.mark.reached);
        Self {
            context,
            past,
            id: timeline.id,
            newest,
            patrol: LossDetector::default(),
            renewed,
            due_at_bytes,
            stored,
            marks,
        }
    }

    pub(super) async fn run(
        &mut self,
        client: &Client,
        pending: &mut Option<Pending<'a>>,
    ) -> Result<Infallible> {
        loop {
            self.shorten_head().await?;
            let mut pause = self.context.options.flush_interval;
            if pending.is_none()
                && let Some(reason) = self.why_due(client).await
            {
                info!(reason, "taking a base");
                self.remove_leftovers().await;
                let revision_max = Rc::new(Cell::new(i64::MAX));
                let transfer = Transfer {
                    revision_max: Rc::clone(&revision_max),
                    context: self.context,
                    id: self.id,
                    is_first: self.newest.is_none(),
                    recorded_bytes: self.stored.borrow().bytes,
                };
                let transfer = transfer.run().boxed_local();
                *pending =
                    Some(Pending { transfer, revision_max, request: self.past.needs_base.take() });
            }
            if let Some(Pending { transfer, revision_max, .. }) = pending {
                let transferred = match transfer.as_mut().await {
                    Ok(done) if done.base.mark.revision <= revision_max.get() => done,
                    result => {
                        if let Some(failed) = pending.take() {
                            failed.abandon(self.past);
                        }
                        result?;
                        warn!(
                            "dropping a snapshot that was ahead of the segments when the session ended"
                        );
                        continue;
                    }
                };
                // The session may end before the metadata is written.
                *transfer = std::future::ready(Ok(transferred.clone())).boxed_local();
                self.add(transferred.base).await?;
                *pending = None;
                // Even if users change all the time, members send snapshots for only a fifth of the
                // time.
                pause = pause.max(4 * transferred.cost);
            }
            sleep(pause).await;
        }
    }

    async fn remove_leftovers(&self) {
        let writer = self.context.writer;
        if writer.check_owner().await.is_ok()
            && let Err(error) = Box::pin(leftovers::remove(writer.store, self.id)).await
        {
            warn!(%error, "cannot remove the leftovers of interrupted writes; the backup goes on");
        }
    }

    /// Writes the metadata of a base snapshot whose parts are uploaded.
    async fn add(&mut self, base: Base) -> Result {
        // A base that is ahead of the segments would leave a hole before it if the backup process
        // were killed now.
        let caught_up = self.stored.wait_for(|stored| stored.revision >= base.mark.revision);
        caught_up.await.map(drop).expect("the recorder outlives this loop");
        self.context.writer.put(&self.id.path(Name::Base(base.mark)), &base).await?;
        info!(
            revision = base.mark.revision,
            size = gotext::size(base.bytes),
            confirmed_by = base.hash.as_ref().map_or(0, |hash| hash.members),
            "stored a base"
        );
        self.due_at_bytes = due_at_bytes(&base);
        self.marks.send_modify(|marks| {
            marks.push(base.mark);
            // The previous session may have written the metadata just before it ended.
            marks.dedup();
        });
        self.context.status.record_base(&base);
        self.past.checked_part.set(Some(Name::Part(base.mark, base.parts().saturating_sub(1))));
        self.renewed = base.mark.reached;
        self.newest = Some(base);
        Ok(())
    }

    /// Moves old bases from the head, which is written at each flush, to an object that is written
    /// once.
    async fn shorten_head(&self) -> Result {
        let mut bases = self.marks.borrow().clone();
        if bases.len() > HEAD_BASES_MAX {
            let recent = bases.split_off(bases.len() - HEAD_BASES_MIN);
            let name = Name::BaseList(bases.iter().copied().max().unwrap_or_default());
            self.context.writer.put(&self.id.path(name), &BaseList { bases }).await?;
            self.marks.send_replace(recent);
        }
        Ok(())
    }

    async fn why_due(&mut self, client: &Client) -> Option<&'static str> {
        let Some(base) = &self.newest else { return Some("the timeline has none") };
        let stored = self.stored.borrow().revision;
        if let Some(loss) =
            self.patrol.find_loss(self.context, self.past, self.id, base, stored).await
        {
            warn!(loss, "the store has lost a piece that the newest revision needs");
            self.context.status.record_loss(loss);
            self.past.needs_base.set(Some("the store has lost a piece"));
            return self.past.needs_base.get();
        }
        if base.recipients != self.context.writer.store.encryption().labels() {
            return Some("the recipients have changed");
        }
        if let Some(reason) = self.past.needs_base.get() {
            return Some(reason);
        }
        let age = between(base.mark.reached, now());
        let interval = self.context.options.base_interval;
        if base.is_disputed && age >= interval.min(PAUSE_MAX) {
            return Some("members have contradicted the last one");
        }
        if age >= interval && self.stored.borrow().revision > base.mark.revision {
            return Some("the base interval has passed");
        }
        if between(self.renewed, now()) >= interval {
            // A new base snapshot would be identical, but a bucket lifecycle rule may have expired
            // this one.
            let listed = Timeline::load_recent(self.context.writer.store, self.id).await;
            if listed.is_ok_and(|timeline| !timeline.bases.contains(base)) {
                return Some("the last one is gone");
            }
            self.renewed = now();
        }
        if self.stored.borrow().bytes >= self.due_at_bytes {
            return Some("the segments have outgrown the last base");
        }
        // A watch does not report RBAC changes, and only a snapshot contains the password hashes.
        // Outages are reported by the probes.
        let auth = client.auth_status().await.ok()?;
        let has_changed =
            (auth.auth_revision, auth.enabled) != (base.auth_revision, base.auth_enabled);
        has_changed.then_some("users or roles have changed")
    }
}

/// The value of [`Stored::bytes`] at which the segments have outgrown a base.
fn due_at_bytes(base: &Base) -> u64 {
    base.recorded_bytes.saturating_add(base.bytes.max(SEGMENTS_BYTES_MIN))
}
