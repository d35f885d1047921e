//! Waits beside the owner of the store, and takes over its timeline when it fails.
//!
//! A spare writes nothing. It probes and watches the cluster as the owner does, and keeps the
//! revisions that the head does not include yet. So a takeover loses neither the times of these
//! revisions, nor the revisions themselves if the cluster has compacted them meanwhile.

use std::collections::VecDeque;

use client::Client;
use prost::Message;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use tracing::{info, warn};

use super::clock::Clock;
use super::members::Probe;
use super::revision_stream::RevisionStream;
use super::start::{self, SessionHistory, SessionStart};
use super::{Context, election};
use crate::name::ObjectName;
use crate::{BaseSnapshot, Discontinuity, Error, Result, Revision, Timeline};

/// The size of the revisions that a spare keeps. Later ones stay in the cluster.
const BACKLOG_BYTES_MAX: usize = 64 << 20;

/// Returns when this process owns the store. `session` then begins at the end of the timeline.
pub(super) async fn wait_and_take_over(
    context @ Context { options, writer, status, election, .. }: Context<'_>,
    session: &mut SessionStart,
    clock: &Clock,
    history: &SessionHistory,
) -> Result {
    let id = session.timeline.id;
    let client = session.member.client.clone();
    let mut base_snapshot = session.timeline.base_snapshots.last().cloned();
    let mut backlog = Backlog::after(session.head.restore_point.revision);
    status.record_start(id, session.head.restore_point, base_snapshot.as_ref(), false);
    info!(timeline = id.number, "another follower is at work on the store; waiting as a spare");
    if !writer.has_retention_of(session.head.maintenance) {
        warn!("the retention differs from that of the follower at work; check --keep");
    }
    loop {
        backlog.fill(&mut session.revision_stream, Instant::now() + options.flush_interval).await?;
        let timeline = Timeline::load_head(writer.store, id).await?;
        if let Some(head) = &timeline.head {
            backlog.trim(head.restore_point.revision);
            clock.forget_before(head.restore_point.revision);
            status.record_head(head.restore_point);
            refresh_base(context, &timeline, &mut base_snapshot).await?;
        }
        // A spare that does not reach the cluster cannot do better than the owner.
        let Some(probe) = clock.last_probe() else { continue };
        let owes_write = election::owes_write(&timeline, probe)
            || is_base_due(&client, base_snapshot.as_ref()).await;
        if election.has_working_owner(&timeline, owes_write) {
            continue;
        }
        writer.store.forget_listings();
        let timeline = Timeline::load_recent(writer.store, id).await?;
        // Another spare may have been faster.
        if !election.has_working_owner(&timeline, true) {
            session.revision_stream.put_back(backlog.revisions);
            return Box::pin(take_over(context, session, timeline, history)).await;
        }
    }
}

/// Reads the metadata of the head's newest base, unless that is `known`.
async fn refresh_base(
    Context { writer, status, .. }: Context<'_>,
    timeline: &Timeline,
    known: &mut Option<BaseSnapshot>,
) -> Result {
    let known_point = known.as_ref().map(|base_snapshot| base_snapshot.restore_point);
    let newest = timeline.expected_bases().last().filter(|point| Some(*point) > known_point);
    let Some(point) = newest else { return Ok(()) };
    let path = timeline.id.path(ObjectName::BaseSnapshot(point));
    if let Some(base_snapshot) = writer.store.get_unless_lost::<BaseSnapshot>(&path).await? {
        if base_snapshot.recipients != writer.store.encryption().labels() {
            return Err(start::other_recipients());
        }
        status.record_base(&base_snapshot);
        *known = Some(base_snapshot);
    }
    Ok(())
}

/// Whether the owner must be taking a base, during which it writes the head at each flush. A change
/// of users or roles has no revision, so nothing else would show that it is not backed up.
async fn is_base_due(client: &Client, newest: Option<&BaseSnapshot>) -> bool {
    let Some(base_snapshot) = newest else { return true };
    client.auth_status().await.is_ok_and(|auth| !base_snapshot.has_auth_state(&auth))
}

async fn take_over(
    context @ Context { writer, .. }: Context<'_>,
    session: &mut SessionStart,
    timeline: Timeline,
    history: &SessionHistory,
) -> Result {
    let probe = Probe::send(&session.member.client).await?;
    timeline.check_precedes(probe)?;
    let (head, fingerprint) =
        start::recover_head(writer.store, &timeline, session.is_same_raft_log).await?;
    let end = head.restore_point.revision;
    let revision_stream = &mut session.revision_stream;
    while revision_stream.next_number() <= end {
        let next = timeout(history.read_timeout(), revision_stream.next()).await;
        let Revision { number, changes, .. } = next.map_err(|_| history.record_stall())??;
        let is_comparable = number == end && !fingerprint.is_empty();
        if is_comparable && !writer.store.encryption().fingerprint_matches(&fingerprint, &changes) {
            return Err(Discontinuity::RevisionMismatch(end).into());
        }
    }
    if revision_stream.next_number() - 1 != end {
        return Err(Error::NotOwner("the store has gone back to an earlier revision".to_owned()));
    }
    start::claim_timeline(context, &timeline).await?;
    warn!(revision = end, "the follower at work has stopped or is stuck; taking over");
    session.head = head;
    session.timeline = timeline;
    Ok(())
}

/// The revisions that the store may lack, and the last one that it has, by which a takeover
/// recognizes the timeline.
struct Backlog {
    revisions: VecDeque<Revision>,
    bytes: usize,
    stored_revision: i64,
}

impl Backlog {
    fn after(stored_revision: i64) -> Self {
        Self { revisions: VecDeque::new(), bytes: 0, stored_revision }
    }

    async fn fill(&mut self, revision_stream: &mut RevisionStream, deadline: Instant) -> Result {
        while self.bytes < BACKLOG_BYTES_MAX && Instant::now() < deadline {
            let Ok(revision) = timeout_at(deadline, revision_stream.next()).await else { break };
            let revision = revision?;
            self.bytes += revision.encoded_len();
            self.revisions.push_back(revision);
            self.trim(self.stored_revision);
        }
        sleep_until(deadline).await;
        Ok(())
    }

    fn trim(&mut self, stored_revision: i64) {
        self.stored_revision = stored_revision;
        let stored = self.revisions.partition_point(|revision| revision.number < stored_revision);
        let dropped = self.revisions.drain(..stored);
        self.bytes -= dropped.map(|revision| revision.encoded_len()).sum::<usize>();
    }
}
