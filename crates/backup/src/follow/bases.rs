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
use super::loss_detector::LossDetector;
use super::recorder::Stored;
use super::start::SessionHistory;
use super::transfer::{BACKOFF_MAX, Transfer, Transferred};
use crate::format::BaseList;
use crate::name::{Kind, Name};
use crate::time::between;
use crate::{Base, Mark, Nanos, Result, Timeline, TimelineId, now, orphans};

/// A base snapshot is due when the segments since the last one exceed both its size and this
/// minimum. That bounds the restore time and the size of the restored database.
const SEGMENTS_BYTES_MIN: u64 = 256 << 20;
/// How many bases the head may list, and how many of them stay when the others are moved out.
const HEAD_BASES_MAX: usize = 8;
const HEAD_BASES_MIN: usize = 2;

/// A base snapshot in progress. It outlives sessions, since a large one may span a leader change.
pub(super) struct PendingBase<'a> {
    transfer: LocalBoxFuture<'a, Result<Transferred>>,
    /// The request in [`SessionHistory::needs_base`] that it fulfils.
    request: Option<&'static str>,
    /// See [`Transfer::revision_max`].
    revision_max: Rc<Cell<i64>>,
}

impl PendingBase<'_> {
    /// Records the revision up to which a new session has checked the history. After it, a cluster
    /// that was restored or started with `--force-new-cluster` may diverge from the snapshot.
    pub(super) fn limit_to(&self, revision: i64) {
        self.revision_max.update(|max| max.min(revision));
    }

    pub(super) fn abandon(self, history: &SessionHistory) {
        history.needs_base.set(history.needs_base.get().or(self.request));
    }
}

pub(super) struct BaseScheduler<'a, 'session> {
    context: Context<'a>,
    history: &'session SessionHistory,
    id: TimelineId,
    newest: Option<Base>,
    loss_detector: LossDetector,
    /// When the newest base was taken, or last found to be still in the store.
    verified_at: Nanos,
    /// The value of [`Stored::bytes`] at which the next base is due.
    due_at_bytes: u64,
    stored: watch::Receiver<Stored>,
    /// The bases that the head lists.
    marks: watch::Sender<Vec<Mark>>,
}

impl<'a, 'session> BaseScheduler<'a, 'session> {
    pub(super) fn new(
        context: Context<'a>,
        mut timeline: Timeline,
        stored: watch::Receiver<Stored>,
        marks: watch::Sender<Vec<Mark>>,
        history: &'session SessionHistory,
    ) -> Self {
        let newest = timeline.bases.pop();
        let due_at_bytes = newest.as_ref().map_or(0, |base| {
            // Earlier releases did not record this count, so the compressed sizes serve as a lower
            // bound.
            let later_segments = timeline
                .objects
                .entries(Kind::Segment.first_name(base.mark.revision.saturating_add(1)));
            let sizes = later_segments.map_while(Result::ok).map(|entry| entry.bytes);
            let remaining_bytes =
                sizes.fold(base.bytes.max(SEGMENTS_BYTES_MIN), u64::saturating_sub);
            due_at_bytes(base).min(stored.borrow().bytes.saturating_add(remaining_bytes))
        });
        let verified_at = newest.as_ref().map_or(0, |base| base.mark.reached);
        Self {
            context,
            history,
            id: timeline.id,
            newest,
            loss_detector: LossDetector::default(),
            verified_at,
            due_at_bytes,
            stored,
            marks,
        }
    }

    pub(super) async fn run(
        &mut self,
        client: &Client,
        pending: &mut Option<PendingBase<'a>>,
    ) -> Result<Infallible> {
        loop {
            self.trim_head().await?;
            let mut delay = self.context.options.flush_interval;
            if pending.is_none()
                && let Some(reason) = self.next_base_reason(client).await
            {
                info!(reason, "taking a base");
                self.remove_orphans().await;
                let revision_max = Rc::new(Cell::new(i64::MAX));
                let transfer = Transfer {
                    revision_max: Rc::clone(&revision_max),
                    context: self.context,
                    id: self.id,
                    is_first: self.newest.is_none(),
                    recorded_bytes: self.stored.borrow().bytes,
                };
                let transfer = transfer.run().boxed_local();
                *pending = Some(PendingBase {
                    transfer,
                    revision_max,
                    request: self.history.needs_base.take(),
                });
            }
            if let Some(PendingBase { transfer, revision_max, .. }) = pending {
                let transferred = match transfer.as_mut().await {
                    Ok(completed) if completed.base.mark.revision <= revision_max.get() => {
                        completed
                    }
                    result => {
                        if let Some(failed) = pending.take() {
                            failed.abandon(self.history);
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
                delay = delay.max(4 * transferred.fetch_duration);
            }
            sleep(delay).await;
        }
    }

    async fn remove_orphans(&self) {
        let writer = self.context.writer;
        if writer.check_owner().await.is_ok()
            && let Err(error) = Box::pin(orphans::remove(writer.store, self.id)).await
        {
            warn!(%error, "cannot remove the leftovers of interrupted writes; the backup goes on");
        }
    }

    /// Writes the metadata of a base snapshot whose parts are uploaded.
    async fn add(&mut self, base: Base) -> Result {
        // A base that is ahead of the segments would leave a gap before it if the backup process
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
        self.history.checked_part.set(Some(Name::Part(base.mark, base.parts().saturating_sub(1))));
        self.verified_at = base.mark.reached;
        self.newest = Some(base);
        Ok(())
    }

    /// Moves old bases from the head, which is written at each flush, to an object that is written
    /// once.
    async fn trim_head(&self) -> Result {
        let mut bases = self.marks.borrow().clone();
        if bases.len() > HEAD_BASES_MAX {
            let recent = bases.split_off(bases.len() - HEAD_BASES_MIN);
            let name = Name::BaseList(bases.iter().copied().max().unwrap_or_default());
            self.context.writer.put(&self.id.path(name), &BaseList { bases }).await?;
            self.marks.send_replace(recent);
        }
        Ok(())
    }

    async fn next_base_reason(&mut self, client: &Client) -> Option<&'static str> {
        let Some(base) = &self.newest else { return Some("the timeline has none") };
        let stored = self.stored.borrow().revision;
        if let Some(loss) =
            self.loss_detector.find_loss(self.context, self.history, self.id, base, stored).await
        {
            warn!(loss, "the store has lost a piece that the newest revision needs");
            self.context.status.record_loss(loss);
            self.history.needs_base.set(Some("the store has lost a piece"));
            return self.history.needs_base.get();
        }
        if base.recipients != self.context.writer.store.encryption().labels() {
            return Some("the recipients have changed");
        }
        if let Some(reason) = self.history.needs_base.get() {
            return Some(reason);
        }
        let age = between(base.mark.reached, now());
        let interval = self.context.options.base_interval;
        if base.is_disputed && age >= interval.min(BACKOFF_MAX) {
            return Some("members have contradicted the last one");
        }
        if age >= interval && self.stored.borrow().revision > base.mark.revision {
            return Some("the base interval has passed");
        }
        if between(self.verified_at, now()) >= interval {
            // A new base snapshot would be identical, but a bucket lifecycle rule may have expired
            // this one.
            let listed = Timeline::load_recent(self.context.writer.store, self.id).await;
            if listed.is_ok_and(|timeline| !timeline.bases.contains(base)) {
                return Some("the last one is gone");
            }
            self.verified_at = now();
        }
        if self.stored.borrow().bytes >= self.due_at_bytes {
            return Some("the segments have outgrown the last base");
        }
        // A watch does not report RBAC changes, and only a snapshot contains the password hashes.
        // Outages are reported by the probes.
        let auth = client.auth_status().await.ok()?;
        let has_changed =
            auth.auth_revision != base.auth_revision || auth.enabled != base.auth_enabled;
        if has_changed { Some("users or roles have changed") } else { None }
    }
}

/// The value of [`Stored::bytes`] at which the segments have outgrown a base.
fn due_at_bytes(base: &Base) -> u64 {
    base.recorded_bytes.saturating_add(base.bytes.max(SEGMENTS_BYTES_MIN))
}
