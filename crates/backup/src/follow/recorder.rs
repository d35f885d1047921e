//! Collects revisions with their times and leases, and writes them as segments.
//!
//! The watch is not read while a segment is being written. This backpressure bounds memory when the
//! store is slow: the backlog stays in the cluster.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use client::Client;
use futures_util::{FutureExt, StreamExt, stream};
use prost::Message;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use tracing::warn;

use super::Context;
use super::clock::Clock;
use super::heartbeat::Heartbeat;
use super::revision_stream::RevisionStream;
use super::start::SessionHistory;
use crate::format::{Head, RecordedHash, Segment};
use crate::idle::WriterInfo;
use crate::name::{ObjectName, SegmentRange};
use crate::{Error, Nanos, RestorePoint, Result, Revision, TimelineId, now};

/// The size at which a segment is flushed early.
const SEGMENT_BYTES: usize = 4 << 20;
/// How many leases are looked up at a time.
const LOOKUPS_MAX: usize = 64;
/// A flush that is this late shows that the process may have been frozen.
const FREEZE_MIN: Duration = Duration::from_secs(1);

/// What the recorder has written.
#[derive(Clone, Copy, Debug)]
pub(super) struct FlushProgress {
    pub(super) revision: i64,
    /// See [`Head::recorded_bytes`].
    pub(super) bytes: u64,
}

pub(super) struct Recorder<'a> {
    context: Context<'a>,
    client: &'a Client,
    clock: &'a Clock,
    id: TimelineId,
    /// Its restore point includes the revisions in `segment`.
    head: Head,
    segment: Segment,
    segment_bytes: usize,
    /// The leases in `segment` that were not looked up yet.
    new_leases: BTreeSet<i64>,
    base_snapshots: watch::Receiver<Vec<RestorePoint>>,
    hashes: watch::Receiver<Vec<RecordedHash>>,
    flush_progress: watch::Sender<FlushProgress>,
    writer_info: WriterInfo,
    heartbeat: Heartbeat,
    /// Whether the stored head lacks a segment, or is that of an earlier session.
    is_head_outdated: bool,
}

impl<'a> Recorder<'a> {
    pub(super) fn new(
        context: Context<'a>,
        client: &'a Client,
        clock: &'a Clock,
        id: TimelineId,
        head: Head,
        base_snapshots: watch::Receiver<Vec<RestorePoint>>,
        hashes: watch::Receiver<Vec<RecordedHash>>,
    ) -> Self {
        let options = context.options;
        Self {
            context,
            client,
            clock,
            id,
            flush_progress: watch::Sender::new(FlushProgress {
                revision: head.restore_point.revision,
                bytes: head.recorded_bytes,
            }),
            head,
            segment: Segment::default(),
            segment_bytes: 0,
            new_leases: BTreeSet::new(),
            base_snapshots,
            hashes,
            writer_info: WriterInfo::for_current_process(options.flush_interval),
            heartbeat: Heartbeat::new(
                options.flush_interval,
                options.idle_interval,
                Instant::now(),
            ),
            is_head_outdated: true,
        }
    }

    pub(super) fn flush_progress(&self) -> watch::Receiver<FlushProgress> {
        self.flush_progress.subscribe()
    }

    pub(super) async fn run(
        &mut self,
        revision_stream: &mut RevisionStream,
        history: &SessionHistory,
    ) -> Result<Infallible> {
        let interval = self.context.options.flush_interval;
        let mut stalled_for = Duration::ZERO;
        while stalled_for < history.read_timeout() {
            let is_behind = self.head.restore_point.revision < self.clock.cluster_revision();
            let responses = revision_stream.responses;
            let deadline = Instant::now() + interval;
            self.collect(revision_stream, deadline).await?;
            let was_frozen = deadline.elapsed() >= FREEZE_MIN;
            let is_stalled = is_behind
                && self.segment.revisions.is_empty()
                && revision_stream.responses == responses;
            stalled_for = if is_stalled { stalled_for + interval } else { Duration::ZERO };
            self.write_segment().await?;
            if history.is_taking_base.get() {
                self.heartbeat.reset();
            }
            self.update_head(was_frozen).await?;
        }
        Err(history.record_stall())
    }

    async fn collect(&mut self, revision_stream: &mut RevisionStream, deadline: Instant) -> Result {
        while self.segment_bytes < SEGMENT_BYTES {
            let Ok(revision) = timeout_at(deadline, revision_stream.next()).await else { break };
            self.add(revision?);
            // Draining all available revisions lets their lease lookups run concurrently.
            while self.segment_bytes < SEGMENT_BYTES
                && let Some(revision) = revision_stream.next().now_or_never()
            {
                self.add(revision?);
            }
            self.fetch_lease_ttls().await;
            if Instant::now() >= deadline {
                break;
            }
        }
        Ok(())
    }

    fn add(&mut self, mut revision: Revision) {
        let previous = self.head.restore_point;
        // Times never decrease, even if the wall clock steps back a little.
        revision.committed_after =
            self.clock.current_until(previous.revision).max(previous.current_until);
        revision.committed_by = self
            .clock
            .first_seen_at(revision.number)
            .max(previous.first_seen_at)
            .max(revision.committed_after);
        self.head.restore_point = RestorePoint {
            revision: revision.number,
            first_seen_at: revision.committed_by,
            current_until: revision.committed_after,
        };
        let leases = revision.changes.iter().map(|change| change.kv.lease);
        self.new_leases
            .extend(leases.filter(|id| *id != 0 && !self.segment.lease_ttls.contains_key(id)));
        self.segment_bytes += revision.encoded_len();
        self.segment.revisions.push(revision);
    }

    /// Queries the TTLs of leases, which events don't carry. A failure does not block the
    /// revisions.
    async fn fetch_lease_ttls(&mut self) {
        let client = self.client;
        let lookups = stream::iter(self.new_leases.clone())
            .map(async |id| (id, client.lease_time_to_live(id, false).await));
        let mut lookups = lookups.buffer_unordered(LOOKUPS_MAX);
        while let Some((id, lease)) = lookups.next().await {
            match lease {
                Ok(lease) => self.segment.lease_ttls.insert(id, lease.granted_ttl),
                Err(error) => {
                    warn!(%error, "cannot look up the TTLs of leases");
                    break;
                }
            };
        }
        self.new_leases.clear();
    }

    /// Writes the collected revisions. If the future is dropped, the next call writes them.
    pub(super) async fn write_segment(&mut self) -> Result {
        self.fetch_lease_ttls().await;
        let point = &mut self.head.restore_point;
        point.current_until = point.current_until.max(self.clock.current_until(point.revision));
        if let Some(first) = self.segment.revisions.first() {
            let name = ObjectName::Segment(SegmentRange { first: first.number, last: *point });
            self.context.writer.put(&self.id.path(name), &self.segment).await?;
            self.context.status.record_segment(*point);
            let bytes = self.head.recorded_bytes.saturating_add(self.segment_bytes as u64);
            self.head.recorded_bytes = bytes;
            self.flush_progress.send_replace(FlushProgress { revision: point.revision, bytes });
            self.segment = Segment::default();
            self.segment_bytes = 0;
            self.is_head_outdated = true;
            self.heartbeat.reset();
        }
        Ok(())
    }

    /// Writes the head if it has changed, or if its heartbeat deadline must be set, extended or
    /// cleared. Otherwise it checks now and then that no spare has taken over: at once after a
    /// freeze, and always in a directory, where a read costs nothing.
    async fn update_head(&mut self, was_frozen: bool) -> Result {
        let monotonic_now = Instant::now();
        let is_current = self.clock.is_confirmed_current(self.head.restore_point.revision);
        let has_deadline = self.writer_info.heartbeat_deadline != 0;
        let has_changed = self.is_head_outdated
            || *self.base_snapshots.borrow() != self.head.base_snapshots
            || *self.hashes.borrow() != self.head.hashes
            || is_current != has_deadline;
        if has_changed || (is_current && self.heartbeat.is_due(monotonic_now)) {
            let interval = self.heartbeat.record_write(monotonic_now);
            let interval = Nanos::try_from(interval.as_nanos()).unwrap_or(Nanos::MAX);
            self.writer_info.heartbeat_deadline =
                if is_current { now().saturating_add(interval) } else { 0 };
            self.write_head(Some(self.writer_info.clone())).await?;
        } else if self.heartbeat.take_owner_check(monotonic_now)
            || was_frozen
            || self.context.writer.store.is_directory()
        {
            match self.context.writer.check_owner().await {
                // A write is retried and reported until the store works again.
                Err(Error::Store { .. }) => self.is_head_outdated = true,
                result => result?,
            }
        }
        Ok(())
    }

    /// Writes the head without a heartbeat deadline, at the end of a session.
    pub(super) async fn write_final_head(&mut self, is_stopping: bool) -> Result {
        self.writer_info.heartbeat_deadline = 0;
        let writer_info = if is_stopping { None } else { Some(self.writer_info.clone()) };
        self.write_head(writer_info).await
    }

    async fn write_head(&mut self, writer_info: Option<WriterInfo>) -> Result {
        self.head.writer_info = writer_info;
        self.head.maintenance = self.context.writer.maintenance(self.id);
        self.head.base_snapshots.clone_from(&self.base_snapshots.borrow());
        self.head.hashes.clone_from(&self.hashes.borrow());
        self.context.writer.put(&self.id.path(ObjectName::Head), &self.head).await?;
        self.is_head_outdated = false;
        Ok(())
    }
}
