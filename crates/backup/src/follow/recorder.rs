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
use super::feed::Feed;
use super::heartbeat::Heartbeat;
use super::start::SessionHistory;
use crate::format::{Head, Segment};
use crate::hash::RecordedHash;
use crate::idle::WriterInfo;
use crate::name::{Extent, Name};
use crate::{Error, Mark, Nanos, Result, Revision, TimelineId, now};

/// The size at which a segment is flushed early.
const SEGMENT_BYTES: usize = 4 << 20;
/// How many leases are looked up at a time.
const LOOKUPS_MAX: usize = 64;

/// What the recorder has written.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stored {
    pub(super) revision: i64,
    /// See [`Head::recorded_bytes`].
    pub(super) bytes: u64,
}

pub(super) struct Recorder<'a> {
    context: Context<'a>,
    client: &'a Client,
    clock: &'a Clock,
    id: TimelineId,
    /// Its mark includes the revisions in `segment`.
    head: Head,
    segment: Segment,
    segment_bytes: usize,
    /// The leases in `segment` that were not looked up yet.
    new_leases: BTreeSet<i64>,
    bases: watch::Receiver<Vec<Mark>>,
    hashes: watch::Receiver<Vec<RecordedHash>>,
    stored: watch::Sender<Stored>,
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
        bases: watch::Receiver<Vec<Mark>>,
        hashes: watch::Receiver<Vec<RecordedHash>>,
    ) -> Self {
        let options = context.options;
        Self {
            context,
            client,
            clock,
            id,
            stored: watch::Sender::new(Stored {
                revision: head.mark.revision,
                bytes: head.recorded_bytes,
            }),
            head,
            segment: Segment::default(),
            segment_bytes: 0,
            new_leases: BTreeSet::new(),
            bases,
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

    pub(super) fn stored(&self) -> watch::Receiver<Stored> {
        self.stored.subscribe()
    }

    pub(super) async fn run(
        &mut self,
        feed: &mut Feed,
        history: &SessionHistory,
    ) -> Result<Infallible> {
        let interval = self.context.options.flush_interval;
        let mut stalled_for = Duration::ZERO;
        while stalled_for < history.read_timeout() {
            let is_behind = self.head.mark.revision < self.clock.cluster_revision();
            let responses = feed.responses;
            self.collect(feed, Instant::now() + interval).await?;
            let is_stalled =
                is_behind && self.segment.revisions.is_empty() && feed.responses == responses;
            stalled_for = if is_stalled { stalled_for + interval } else { Duration::ZERO };
            self.write_segment().await?;
            self.update_head().await?;
        }
        Err(history.record_stall())
    }

    async fn collect(&mut self, feed: &mut Feed, deadline: Instant) -> Result {
        while self.segment_bytes < SEGMENT_BYTES {
            let Ok(revision) = timeout_at(deadline, feed.next()).await else { break };
            self.add(revision?);
            // Draining all available revisions lets their lease lookups run concurrently.
            while self.segment_bytes < SEGMENT_BYTES
                && let Some(revision) = feed.next().now_or_never()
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
        let previous = self.head.mark;
        // Times never decrease, even if the wall clock steps back a little.
        revision.earliest = self.clock.until(previous.revision).max(previous.until);
        revision.latest =
            self.clock.reached(revision.number).max(previous.reached).max(revision.earliest);
        self.head.mark =
            Mark { revision: revision.number, reached: revision.latest, until: revision.earliest };
        let leases = revision.changes.iter().map(|change| change.kv.lease);
        self.new_leases.extend(leases.filter(|id| *id != 0 && !self.segment.ttls.contains_key(id)));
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
                Ok(lease) => self.segment.ttls.insert(id, lease.granted_ttl),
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
        let mark = &mut self.head.mark;
        mark.until = mark.until.max(self.clock.until(mark.revision));
        if let Some(first) = self.segment.revisions.first() {
            let name = Name::Segment(Extent { first: first.number, last: *mark });
            self.context.writer.put(&self.id.path(name), &self.segment).await?;
            self.context.status.record_segment(*mark);
            let bytes = self.head.recorded_bytes.saturating_add(self.segment_bytes as u64);
            self.head.recorded_bytes = bytes;
            self.stored.send_replace(Stored { revision: mark.revision, bytes });
            self.segment = Segment::default();
            self.segment_bytes = 0;
            self.is_head_outdated = true;
            self.heartbeat.reset();
        }
        Ok(())
    }

    /// Writes the head if it has changed, or if its heartbeat deadline must be set, extended or
    /// cleared.
    async fn update_head(&mut self) -> Result {
        let instant = Instant::now();
        let is_current = self.clock.confirms(self.head.mark.revision);
        let has_deadline = self.writer_info.promise != 0;
        let has_changed = self.is_head_outdated
            || *self.bases.borrow() != self.head.bases
            || *self.hashes.borrow() != self.head.hashes
            || is_current != has_deadline;
        if has_changed || (is_current && self.heartbeat.is_due(instant)) {
            let interval = self.heartbeat.record_write(instant);
            let interval = Nanos::try_from(interval.as_nanos()).unwrap_or(Nanos::MAX);
            self.writer_info.promise = if is_current { now().saturating_add(interval) } else { 0 };
            self.write_head(Some(self.writer_info.clone())).await?;
        } else if self.heartbeat.take_owner_check(instant) {
            match self.context.writer.check_owner().await {
                // A write is retried and reported until the store works again.
                Err(Error::Store { .. }) => self.is_head_outdated = true,
                checked => checked?,
            }
        }
        Ok(())
    }

    /// Writes the head without a heartbeat deadline, at the end of a session.
    pub(super) async fn write_final_head(&mut self, is_stopping: bool) -> Result {
        self.writer_info.promise = 0;
        let writer_info = if is_stopping { None } else { Some(self.writer_info.clone()) };
        self.write_head(writer_info).await
    }

    async fn write_head(&mut self, writer_info: Option<WriterInfo>) -> Result {
        self.head.presence = writer_info;
        self.head.upkeep = self.context.writer.maintenance(self.id);
        self.head.bases.clone_from(&self.bases.borrow());
        self.head.hashes.clone_from(&self.hashes.borrow());
        self.context.writer.put(&self.id.path(Name::Head), &self.head).await?;
        self.is_head_outdated = false;
        Ok(())
    }
}
