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
use super::recorder::FlushProgress;
use super::start::SessionHistory;
use super::transfer::{BACKOFF_MAX, SnapshotTransfer, UploadedSnapshot};
use crate::format::BaseList;
use crate::name::{ObjectKind, ObjectName};
use crate::storage_version::{is_newer, warn_newer};
use crate::time::between;
use crate::{BaseSnapshot, Nanos, RestorePoint, Result, Timeline, TimelineId, now, orphans};

/// A base snapshot is due when the segments since the last one exceed both its size and this
/// minimum. That bounds the restore time and the size of the restored database.
const SEGMENTS_BYTES_MIN: u64 = 256 << 20;
/// How many bases the head may list, and how many of them stay when the others are moved out.
const HEAD_BASES_MAX: usize = 8;
const HEAD_BASES_MIN: usize = 2;

/// A base snapshot in progress. It outlives sessions, since a large one may span a leader change.
pub(super) struct PendingSnapshot<'a> {
    transfer: LocalBoxFuture<'a, Result<UploadedSnapshot>>,
    /// The request in [`SessionHistory::new_snapshot_reason`] that it fulfils.
    request_reason: Option<&'static str>,
    /// See [`SnapshotTransfer::revision_max`].
    revision_max: Rc<Cell<i64>>,
}

impl PendingSnapshot<'_> {
    /// Records the revision up to which a new session has checked the history. After it, a cluster
    /// that was restored or started with `--force-new-cluster` may diverge from the snapshot.
    pub(super) fn limit_to(&self, revision: i64) {
        self.revision_max.update(|max| max.min(revision));
    }

    pub(super) fn abandon(self, history: &SessionHistory) {
        if history.new_snapshot_reason.get().is_none() {
            history.new_snapshot_reason.set(self.request_reason);
        }
    }
}

pub(super) struct BaseScheduler<'a, 'session> {
    context: Context<'a>,
    history: &'session SessionHistory,
    id: TimelineId,
    newest_snapshot: Option<BaseSnapshot>,
    loss_detector: LossDetector,
    /// When the newest base was taken, or last found to be still in the store.
    verified_at: Nanos,
    /// The value of [`FlushProgress::bytes`] at which the next base is due.
    due_at_bytes: u64,
    flush_progress: watch::Receiver<FlushProgress>,
    /// The bases that the head lists.
    restore_points: watch::Sender<Vec<RestorePoint>>,
}

impl<'a, 'session> BaseScheduler<'a, 'session> {
    pub(super) fn new(
        context: Context<'a>,
        mut timeline: Timeline,
        flush_progress: watch::Receiver<FlushProgress>,
        points: watch::Sender<Vec<RestorePoint>>,
        history: &'session SessionHistory,
    ) -> Self {
        let newest = timeline.base_snapshots.pop();
        let due_at_bytes = newest.as_ref().map_or(0, |base_snapshot| {
            // Old stores lack this count, so the compressed sizes serve as a lower bound.
            let later_segments = timeline.objects.entries(
                ObjectKind::Segment
                    .first_name(base_snapshot.restore_point.revision.saturating_add(1)),
            );
            let sizes = later_segments.map_while(Result::ok).map(|entry| entry.bytes);
            let remaining_bytes =
                sizes.fold(base_snapshot.bytes.max(SEGMENTS_BYTES_MIN), u64::saturating_sub);
            due_at_bytes(base_snapshot)
                .min(flush_progress.borrow().bytes.saturating_add(remaining_bytes))
        });
        let verified_at =
            newest.as_ref().map_or(0, |base_snapshot| base_snapshot.restore_point.first_seen_at);
        Self {
            context,
            history,
            id: timeline.id,
            newest_snapshot: newest,
            loss_detector: LossDetector::default(),
            verified_at,
            due_at_bytes,
            flush_progress,
            restore_points: points,
        }
    }

    pub(super) async fn run(
        &mut self,
        client: &Client,
        pending_snapshot: &mut Option<PendingSnapshot<'a>>,
    ) -> Result<Infallible> {
        loop {
            self.trim_head().await?;
            let mut delay = self.context.options.flush_interval;
            if pending_snapshot.is_none()
                && let Some(reason) = self.next_base_reason(client).await
            {
                info!(reason, "taking a base");
                self.remove_orphans().await;
                let revision_max = Rc::new(Cell::new(i64::MAX));
                let transfer = SnapshotTransfer {
                    revision_max: Rc::clone(&revision_max),
                    context: self.context,
                    id: self.id,
                    is_first_snapshot: self.newest_snapshot.is_none(),
                    recorded_bytes: self.flush_progress.borrow().bytes,
                };
                let transfer = transfer.run().boxed_local();
                *pending_snapshot = Some(PendingSnapshot {
                    transfer,
                    revision_max,
                    request_reason: self.history.new_snapshot_reason.take(),
                });
            }
            self.history.is_taking_base.set(pending_snapshot.is_some());
            if let Some(PendingSnapshot { transfer, revision_max, .. }) = pending_snapshot {
                let uploaded = match transfer.as_mut().await {
                    Ok(completed)
                        if completed.base_snapshot.restore_point.revision <= revision_max.get() =>
                    {
                        completed
                    }
                    result => {
                        if let Some(failed) = pending_snapshot.take() {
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
                *transfer = std::future::ready(Ok(uploaded.clone())).boxed_local();
                self.add(uploaded.base_snapshot).await?;
                *pending_snapshot = None;
                self.history.is_taking_base.set(false);
                // Even if users change all the time, members send snapshots for only a fifth of the
                // time.
                delay = delay.max(4 * uploaded.fetch_duration);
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
    async fn add(&mut self, base_snapshot: BaseSnapshot) -> Result {
        // A base that is ahead of the segments would leave a gap before it if the backup process
        // were killed now.
        let caught_up = self.flush_progress.wait_for(|flush_progress| {
            flush_progress.revision >= base_snapshot.restore_point.revision
        });
        caught_up.await.map(drop).expect("the recorder outlives this loop");
        self.context
            .writer
            .put(
                &self.id.path(ObjectName::BaseSnapshot(base_snapshot.restore_point)),
                &base_snapshot,
            )
            .await?;
        if is_newer(&base_snapshot.storage_version) {
            warn_newer(&base_snapshot.storage_version);
        }
        info!(
            revision = base_snapshot.restore_point.revision,
            size = gotext::size(base_snapshot.bytes),
            confirmed_by = base_snapshot.hash.as_ref().map_or(0, |hash| hash.member_count),
            "stored a base"
        );
        self.due_at_bytes = due_at_bytes(&base_snapshot);
        self.restore_points.send_modify(|points| {
            points.push(base_snapshot.restore_point);
            // The previous session may have written the metadata just before it ended.
            points.dedup();
        });
        self.context.status.record_base(&base_snapshot);
        self.history.last_checked_part.set(Some(ObjectName::Part(
            base_snapshot.restore_point,
            base_snapshot.parts().saturating_sub(1),
        )));
        self.verified_at = base_snapshot.restore_point.first_seen_at;
        self.newest_snapshot = Some(base_snapshot);
        Ok(())
    }

    /// Moves old bases from the head, which is written at each flush, to an object that is written
    /// once.
    async fn trim_head(&self) -> Result {
        let mut base_snapshots = self.restore_points.borrow().clone();
        if base_snapshots.len() > HEAD_BASES_MAX {
            let recent = base_snapshots.split_off(base_snapshots.len() - HEAD_BASES_MIN);
            let name =
                ObjectName::BaseList(base_snapshots.iter().copied().max().unwrap_or_default());
            self.context.writer.put(&self.id.path(name), &BaseList { base_snapshots }).await?;
            self.restore_points.send_replace(recent);
        }
        Ok(())
    }

    async fn next_base_reason(&mut self, client: &Client) -> Option<&'static str> {
        let Some(base_snapshot) = &self.newest_snapshot else {
            return Some("the timeline has none");
        };
        let stored_revision = self.flush_progress.borrow().revision;
        if let Some(loss) = self
            .loss_detector
            .find_loss(self.context, self.history, self.id, base_snapshot, stored_revision)
            .await
        {
            warn!(loss, "the store has lost a piece that the newest revision needs");
            self.context.status.record_loss(loss);
            self.history.new_snapshot_reason.set(Some("the store has lost a piece"));
            return self.history.new_snapshot_reason.get();
        }
        if base_snapshot.recipients != self.context.writer.store.encryption().labels() {
            return Some("the recipients have changed");
        }
        if let Some(reason) = self.history.new_snapshot_reason.get() {
            return Some(reason);
        }
        let age = between(base_snapshot.restore_point.first_seen_at, now());
        let interval = self.context.options.base_interval;
        if base_snapshot.has_hash_mismatch && age >= interval.min(BACKOFF_MAX) {
            return Some("members have contradicted the last one");
        }
        if age >= interval
            && self.flush_progress.borrow().revision > base_snapshot.restore_point.revision
        {
            return Some("the base interval has passed");
        }
        if between(self.verified_at, now()) >= interval {
            // A new base snapshot would be identical, but a bucket lifecycle rule may have expired
            // this one.
            let recent_timeline = Timeline::load_recent(self.context.writer.store, self.id).await;
            if recent_timeline
                .is_ok_and(|timeline| !timeline.base_snapshots.contains(base_snapshot))
            {
                return Some("the last one is gone");
            }
            self.verified_at = now();
        }
        if self.flush_progress.borrow().bytes >= self.due_at_bytes {
            return Some("the segments have outgrown the last base");
        }
        // A watch does not report RBAC changes, and only a snapshot contains the password hashes.
        // Outages are reported by the probes.
        let auth = client.auth_status().await.ok()?;
        if base_snapshot.has_auth_state(&auth) { None } else { Some("users or roles have changed") }
    }
}

/// The value of [`FlushProgress::bytes`] at which the segments have outgrown a base.
fn due_at_bytes(base_snapshot: &BaseSnapshot) -> u64 {
    base_snapshot.recorded_bytes.saturating_add(base_snapshot.bytes.max(SEGMENTS_BYTES_MIN))
}
