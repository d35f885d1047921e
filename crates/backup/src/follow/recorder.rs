//! Collects revisions with their times and leases, and writes them as segments.
//!
//! While a segment is being written the feed is not read. So a slow store costs no memory: the cluster keeps the backlog.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use client::Client;
use futures_util::{FutureExt, StreamExt, stream};
use prost::Message;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use tracing::warn;

use super::clock::Clock;
use super::feed::Feed;
use super::writer::Writer;
use super::{STALL_TIMEOUT, stalled};
use crate::format::{Head, Segment};
use crate::name::{Extent, Name};
use crate::{Mark, Result, Revision, TimelineId};

/// The size at which a segment is written before its time.
const SEGMENT_BYTES: usize = 4 << 20;
/// How many leases are looked up at a time.
const LOOKUPS_MAX: usize = 64;

/// What the recorder has written.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stored {
    pub(super) revision: i64,
    /// The size of this session's segments.
    pub(super) bytes: u64,
}

pub(super) struct Recorder<'a> {
    writer: &'a Writer<'a>,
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
    stored: watch::Sender<Stored>,
}

impl<'a> Recorder<'a> {
    pub(super) fn new(
        writer: &'a Writer<'a>,
        client: &'a Client,
        clock: &'a Clock,
        id: TimelineId,
        head: Head,
        bases: watch::Receiver<Vec<Mark>>,
    ) -> Self {
        let stored = watch::Sender::new(Stored { revision: head.mark.revision, bytes: 0 });
        let (segment, segment_bytes, new_leases) = Default::default();
        Self { writer, client, clock, id, head, segment, segment_bytes, new_leases, bases, stored }
    }

    pub(super) fn stored(&self) -> watch::Receiver<Stored> {
        self.stored.subscribe()
    }

    pub(super) async fn run(&mut self, feed: &mut Feed, interval: Duration) -> Result<Infallible> {
        let mut silence = Duration::ZERO;
        while silence < STALL_TIMEOUT {
            let is_behind = self.head.mark.revision < self.clock.cluster_revision();
            self.collect(feed, Instant::now() + interval).await?;
            let is_silent = is_behind && self.segment.revisions.is_empty();
            silence = if is_silent { silence + interval } else { Duration::ZERO };
            self.flush().await?;
        }
        Err(stalled())
    }

    async fn collect(&mut self, feed: &mut Feed, deadline: Instant) -> Result {
        while self.segment_bytes < SEGMENT_BYTES {
            let Ok(revision) = timeout_at(deadline, feed.next()).await else { break };
            self.add(revision?);
            // Taking all that has arrived lets the lookups of its leases run together.
            while self.segment_bytes < SEGMENT_BYTES
                && let Some(revision) = feed.next().now_or_never()
            {
                self.add(revision?);
            }
            self.look_up_leases().await;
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

    /// Asks for the TTLs of leases, which events don't carry. A failure does not hold up the revisions.
    async fn look_up_leases(&mut self) {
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

    /// Writes the collected revisions, and then the head. If the future is dropped, the next call writes them.
    pub(super) async fn flush(&mut self) -> Result {
        self.look_up_leases().await;
        let mark = &mut self.head.mark;
        mark.until = mark.until.max(self.clock.until(mark.revision));
        if let Some(first) = self.segment.revisions.first() {
            let name = Name::Segment(Extent { first: first.number, last: *mark });
            self.writer.put(&self.id.path(name), &self.segment).await?;
            let bytes = self.stored.borrow().bytes + self.segment_bytes as u64;
            self.stored.send_replace(Stored { revision: mark.revision, bytes });
            (self.segment, self.segment_bytes) = Default::default();
        }
        self.head.bases.clone_from(&self.bases.borrow());
        self.writer.put(&self.id.path(Name::Head), &self.head).await
    }
}
