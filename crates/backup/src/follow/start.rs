//! Starts a session: continues the newest timeline if the cluster still has its last revision, or
//! begins another if the [`succession`] allows it.
//!
//! A process is read-only until its preflight checks pass. It then claims the store, unless the
//! owner is at work, in which case the session is that of a spare.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use platform::{Disk, OsDisk};
use tokio::time::{Instant, timeout};
use tracing::{debug, info, warn};

use super::members::{self, Member, MemberStatus, Probe, WaitFor};
use super::revision_stream::RevisionStream;
use super::succession::{self, Finding, Relation, Succession};
use super::{
    Context, FollowOptions, STALL_TIMEOUT, election, is_fatal, member_hashes, other_cluster,
    stalled,
};
use crate::discontinuity::write_reason;
use crate::encryption::check_recipients;
use crate::format::{Head, MaintenanceState};
use crate::idle::WriterInfo;
use crate::name::{ObjectName, SegmentRange};
use crate::revisions::last_fingerprint;
use crate::storage_version::{is_newer, warn_newer};
use crate::time::between;
use crate::{Discontinuity, Error, Result, Store, Timeline, TimelineId, prune};

/// The initial read timeout for a stream on which data is expected.
const READ_TIMEOUT_MIN: Duration = Duration::from_secs(10);
/// How many routes are remembered. Each member that is replaced adds one.
const ROUTES_MAX: usize = 64;

/// State carried from one session to the next.
#[derive(Default)]
pub(super) struct SessionHistory {
    /// Why the last session has ended or could not continue the timeline.
    pub(super) discontinuity: Option<Discontinuity>,
    /// While the backup waits, what the snapshots of members have shown, by cluster and member.
    pub(super) findings: RefCell<BTreeMap<(u64, u64), Finding>>,
    /// Why later points need another base.
    pub(super) new_snapshot_reason: Cell<Option<&'static str>>,
    /// Whether a base is in progress, or the pause after it. The head is then written at each
    /// flush, so that the spares know that the owner works.
    pub(super) is_taking_base: Cell<bool>,
    /// The last part of a base that this process has written, or whose checksum it has checked.
    pub(super) last_checked_part: Cell<Option<ObjectName>>,
    /// When the next hash check is due.
    pub(super) next_hash_check_at: Cell<Option<Instant>>,
    /// The routes that sessions were tried on, the most recent last.
    tried_routes: RefCell<Vec<Route>>,
    stall_count: Cell<u32>,
}

/// A member, and the endpoint through which it was reached.
#[derive(PartialEq, Eq)]
struct Route {
    member: u64,
    endpoint: String,
}

impl SessionHistory {
    /// The current read timeout. It grows with each stall, since a large backlog slows down all
    /// members.
    pub(super) fn read_timeout(&self) -> Duration {
        READ_TIMEOUT_MIN.saturating_mul(self.stall_count.get().saturating_add(1)).min(STALL_TIMEOUT)
    }

    pub(super) fn record_stall(&self) -> Error {
        self.stall_count.set(self.stall_count.get().saturating_add(1));
        stalled()
    }

    /// Prefers a member that agrees with the majority, has the stored revision, and has not failed
    /// lately.
    fn choose_member(
        &self,
        members: Vec<Member>,
        mismatched_members: &[u64],
        revision: i64,
    ) -> Member {
        let mut tried_routes = self.tried_routes.borrow_mut();
        let route = |member: &Member| Route {
            member: member.probe.member,
            endpoint: member.endpoint.name.clone(),
        };
        let best = members.into_iter().min_by_key(|member| {
            let has_hash_mismatch = mismatched_members.contains(&member.probe.member);
            let is_behind = member.probe.observed.revision < revision;
            let last_tried =
                tried_routes.iter().position(|tried_route| *tried_route == route(member));
            (has_hash_mismatch, is_behind, last_tried)
        });
        let best = best.expect("a survey finds a member");
        tried_routes.retain(|tried_route| *tried_route != route(&best));
        tried_routes.push(route(&best));
        if tried_routes.len() > ROUTES_MAX {
            tried_routes.remove(0);
        }
        best
    }
}

/// The two connections of a session, to the same endpoint.
struct Connections {
    /// For the watch.
    source: Member,
    /// For probes and other short RPCs.
    member: Member,
    /// See [`MemberStatus::offset_bounds`].
    offset_bounds: RangeInclusive<i64>,
}

/// The state with which a session begins.
pub(super) struct SessionStart {
    /// For probes and other short RPCs.
    pub(super) member: Member,
    /// Yields the revisions after the head.
    pub(super) revision_stream: RevisionStream,
    pub(super) timeline: Timeline,
    pub(super) head: Head,
    /// Whether the timeline is continued, and the cluster's Raft log shows no sign of a restore.
    pub(super) is_same_raft_log: bool,
}

impl SessionStart {
    /// Begins a new timeline if there is no `newest_timeline`, or if no member continues it.
    pub(super) async fn new(
        context: Context<'_>,
        newest_timeline: Option<TimelineId>,
        history: &SessionHistory,
    ) -> Result<Self> {
        let Context { options, writer, election, .. } = context;
        let mut members =
            find_members(context, newest_timeline.map(|id| id.cluster), history).await?;
        let previous = match newest_timeline {
            Some(id) => Some(Timeline::load_recent(writer.store, id).await?),
            None => None,
        };
        let has_other_writer = has_other_writer(context, previous.as_ref(), &members).await;
        let mut succession = None;
        if let Some(timeline) = &previous {
            let decision =
                succession::decide(context, timeline, &mut members, history, has_other_writer);
            succession = Box::pin(decision).await?;
        }
        members::discover(options, &mut members).await;
        let mismatched_members = member_hashes::mismatched_members(context, &members).await;
        if !writer.has_claimed_store() {
            check_takeover(context, previous.as_ref(), &members, has_other_writer).await?;
        }
        let last_revision = previous.as_ref().map_or(0, |timeline| timeline.end().revision);
        let source = history.choose_member(members, &mismatched_members, last_revision);
        // The previous owner may have written newer revisions since the first probe.
        let member = Member::connect(&source.endpoint).await?;
        if member.probe.cluster != source.probe.cluster {
            return Err(other_cluster());
        }
        // Behind a load balancer, the two connections may lead to different members.
        let member =
            Member { probe: Probe { member: source.probe.member, ..member.probe }, ..member };
        let backup_age = previous.as_ref().map(|timeline| {
            between(timeline.end().current_until, member.probe.observed.current_until)
        });
        if !writer.has_claimed_store() && backup_age.is_some_and(|age| age > prune::STALENESS_MAX) {
            writer.suspend_pruning();
            if options.retention.is_some() {
                warn!(
                    "the backup ends more than a day ago. Retention removes nothing for an hour; check the clock"
                );
            }
        }
        let MemberStatus { offset_bounds, storage_version } = member.status().await?;
        check_storage_version(&storage_version, previous.as_ref(), history);
        let connections = Connections { source, member, offset_bounds };
        match (previous, succession) {
            (Some(timeline), None) => {
                let start =
                    Self::resume(context, connections, timeline, history, has_other_writer).await;
                let is_spare = has_other_writer && election.has_joined();
                if is_spare { start.map_err(leave_to_owner) } else { start }
            }
            (previous, succession) => {
                Self::start_timeline(context, connections, previous, succession, history).await
            }
        }
    }

    /// `has_other_writer` says that another backup process seems to be writing to the timeline.
    async fn resume(
        context @ Context { writer, .. }: Context<'_>,
        Connections { source, member, offset_bounds }: Connections,
        timeline: Timeline,
        history: &SessionHistory,
        has_other_writer: bool,
    ) -> Result<Self> {
        timeline.check_precedes(member.probe)?;
        let is_same_raft_log = timeline.has_same_raft_log(*offset_bounds.end());
        let (mut head, revision_stream) =
            open_continuation(writer.store, &source, &timeline, is_same_raft_log, history).await?;
        head.index_offset = Some(*offset_bounds.start());
        if !writer.has_claimed_store() && !has_other_writer {
            claim_timeline(context, &timeline).await?;
        }
        Ok(Self { member, revision_stream, timeline, head, is_same_raft_log })
    }

    async fn start_timeline(
        context @ Context { writer, .. }: Context<'_>,
        Connections { source, member, offset_bounds }: Connections,
        previous: Option<Timeline>,
        succession: Option<Succession>,
        history: &SessionHistory,
    ) -> Result<Self> {
        let number = previous.as_ref().map_or(1, |prev| prev.id.number.saturating_add(1));
        let id = TimelineId { number, cluster: member.probe.cluster };
        let cause = succession.as_ref().map(|succession| &succession.cause);
        let relation = succession.as_ref().map_or(Relation::Gap, |succession| succession.relation);
        let head = Head {
            restore_point: member.probe.observed,
            reason: write_reason(cause),
            is_fork: Some(relation != Relation::Gap),
            is_restored: relation == Relation::Restore
                || (relation == Relation::Gap
                    && previous.as_ref().is_some_and(Timeline::is_restored)),
            index_offset: Some(*offset_bounds.start()),
            ..Head::default()
        };
        let last = LastRevision {
            revision: head.restore_point.revision,
            fingerprint: &[],
            is_same_raft_log: true,
        };
        let revision_stream = open_stream_after(writer.store, &source, last, history).await?;
        if !writer.has_claimed_store() {
            let previous_owner = previous.as_ref().map(|timeline| {
                timeline
                    .head
                    .as_ref()
                    .map_or_else(MaintenanceState::default, |head| head.maintenance)
            });
            election::check_unclaimed(writer.store, previous.as_ref()).await?;
            claim(context, previous.as_ref(), previous_owner).await?;
        }
        write_first_head(context, id, &head).await?;
        match previous {
            Some(_) => warn!(
                timeline = number,
                reason = head.reason,
                "the backup has a gap; starting a new timeline with a new base"
            ),
            None => info!("starting the first timeline"),
        }
        Ok(Self {
            member,
            revision_stream,
            timeline: Timeline { id, ..Timeline::default() },
            head,
            is_same_raft_log: false,
        })
    }
}

/// The members with the ID of the followed cluster, or all members if the timeline may have ended.
/// For a new store, they belong to one cluster.
async fn find_members(
    Context { options, sightings, .. }: Context<'_>,
    followed: Option<u64>,
    history: &SessionHistory,
) -> Result<Vec<Member>> {
    let mut members = members::probe_any(options, followed, WaitFor::Majority).await?;
    for Member { endpoint, client, probe } in &members {
        if let Err(error) = sightings.record(&endpoint.name, client, *probe).await {
            debug!(%error, endpoint = endpoint.name, "cannot read the status of a member");
        }
    }
    let is_wanted = |member: &Member| match followed {
        Some(cluster) => member.probe.cluster == cluster || history.discontinuity.is_some(),
        None => options.accepted_clusters.contains(&member.probe.cluster),
    };
    if members.iter().any(is_wanted) {
        members.retain(is_wanted);
    }
    let clusters = BTreeSet::from_iter(members.iter().map(|member| member.probe.cluster));
    if followed.is_none() && clusters.len() > 1 {
        return Err(Error::Rejected(format!(
            "the endpoints belong to the clusters {clusters:x?}. A store holds the backup of one, so correct --endpoints"
        )));
    }
    Ok(members)
}

/// Why a member does not continue a timeline; `None` if it does.
pub(super) async fn find_discontinuity(
    Context { writer, .. }: Context<'_>,
    member: &Member,
    timeline: &Timeline,
    history: &SessionHistory,
) -> Result<Option<Discontinuity>> {
    let index_offset = *member.status().await?.offset_bounds.end();
    let check = async {
        timeline.check_precedes(member.probe)?;
        let is_same_raft_log = timeline.has_same_raft_log(index_offset);
        let (head, mut revision_stream) =
            open_continuation(writer.store, member, timeline, is_same_raft_log, history).await?;
        if member.probe.observed.revision > head.restore_point.revision {
            let next = timeout(history.read_timeout(), revision_stream.next()).await;
            next.map_err(|_| history.record_stall())??;
        }
        Ok(())
    };
    match Box::pin(check).await {
        Ok(()) => Ok(None),
        Err(Error::Discontinuity(gap))
            if !gap.is_fork() && timeline.has_new_raft_log(index_offset) =>
        {
            Ok(Some(Discontinuity::RaftLogChanged(gap.into())))
        }
        Err(Error::Discontinuity(cause)) => Ok(Some(cause)),
        Err(error) => Err(error),
    }
}

impl Timeline {
    /// Fails unless a probe can follow the end of this timeline.
    pub(super) fn check_precedes(&self, probe: Probe) -> Result {
        probe.check_follows(Probe { cluster: self.id.cluster, observed: self.end(), ..probe })
    }
}

/// Returns the end of a timeline, and the stream of the revisions after it.
async fn open_continuation(
    store: &Store,
    source: &Member,
    timeline: &Timeline,
    is_same_raft_log: bool,
    history: &SessionHistory,
) -> Result<(Head, RevisionStream)> {
    let (head, fingerprint) = recover_head(store, timeline, is_same_raft_log).await?;
    let revision = head.restore_point.revision;
    let last = LastRevision { revision, fingerprint: &fingerprint, is_same_raft_log };
    Ok((head, open_stream_after(store, source, last, history).await?))
}

/// Whether another process owns the store, and is to keep it.
async fn has_other_writer(
    Context { writer, election, .. }: Context<'_>,
    newest: Option<&Timeline>,
    members: &[Member],
) -> bool {
    let Some(timeline) = newest.filter(|_| !writer.has_claimed_store()) else { return false };
    let owes_write = members.iter().any(|member| election::owes_write(timeline, member.probe));
    // An earlier claim of this process may have succeeded after all.
    election.has_working_owner(timeline, owes_write) && writer.check_owner().await.is_err()
}

/// Only the owner begins a timeline. What a spare takes for a gap may be its own lag.
pub(super) fn leave_to_owner(error: Error) -> Error {
    match error {
        Error::Discontinuity(cause) => {
            Error::NotOwner(format!("this spare cannot continue the timeline: {cause}"))
        }
        error => error,
    }
}

/// Claims the store to continue its newest timeline, which must have a head.
pub(super) async fn claim_timeline(context: Context<'_>, timeline: &Timeline) -> Result {
    let store = context.writer.store;
    let stored_head = timeline.head.as_ref().expect("the head was recovered");
    election::check_unclaimed(store, Some(timeline)).await?;
    // The directory of the timeline may have other permissions than the store. A bucket has no
    // directories, and may refuse a second write of the head within a second.
    if store.is_directory() {
        store.put(&timeline.id.path(ObjectName::Head), stored_head).await?;
    }
    claim(context, Some(timeline), Some(stored_head.maintenance)).await?;
    write_first_head(context, timeline.id, stored_head).await
}

async fn claim(
    Context { writer, election, .. }: Context<'_>,
    newest: Option<&Timeline>,
    previous_owner: Option<MaintenanceState>,
) -> Result {
    writer.claim(previous_owner).await?;
    election.join();
    // Until the claim, another process was free to begin a timeline.
    election::check_newest(writer.store, newest).await
}

pub(super) fn other_recipients() -> Error {
    Error::Rejected(
        "another follower seems to be at work on the store, with other recipients. Correct --recipient, \
         or stop that follower first to change the keys"
            .to_owned(),
    )
}

/// Runs the preflight checks before this process becomes the owner or a spare.
async fn check_takeover(
    Context { options, writer, election, .. }: Context<'_>,
    previous: Option<&Timeline>,
    members: &[Member],
    has_other_writer: bool,
) -> Result {
    check_recipients(writer.store).await?;
    let recipients = writer.store.encryption().labels();
    if let Some(base_snapshot) = previous.and_then(|timeline| timeline.base_snapshots.last())
        && base_snapshot.recipients != recipients
    {
        if has_other_writer {
            return Err(other_recipients());
        }
        warn_recipients_changed(&base_snapshot.recipients, &recipients);
    }
    if election.has_joined() {
        return Ok(());
    }
    match try_snapshot(options, members).await {
        Err(error) if has_other_writer || is_fatal(&error) => return Err(error),
        // Without another backup process, segments alone are better than nothing.
        Err(error) => warn!(%error, "taking a base may fail"),
        Ok(()) => {}
    }
    Ok(())
}

/// Writes a head with this backup process, its retention and its pause before pruning. Otherwise,
/// until the first flush, a second process would consider the store unowned, and a kill would end
/// the pause.
async fn write_first_head(
    Context { options, writer, .. }: Context<'_>,
    id: TimelineId,
    head: &Head,
) -> Result {
    let MaintenanceState { daily_only_before, merged_before, .. } = head.maintenance;
    let head = Head {
        writer_info: Some(WriterInfo::for_current_process(options.flush_interval)),
        maintenance: MaintenanceState {
            daily_only_before,
            merged_before,
            ..writer.maintenance(id)
        },
        ..head.clone()
    };
    writer.put(&id.path(ObjectName::Head), &head).await
}

/// Warns if this release cannot restore the cluster's snapshots. After a downgrade, it requests a
/// base that it can restore.
fn check_storage_version(version: &str, previous: Option<&Timeline>, history: &SessionHistory) {
    let base_snapshot = previous.and_then(|timeline| timeline.base_snapshots.last());
    if is_newer(version) {
        warn_newer(version);
    } else if base_snapshot.is_some_and(|base_snapshot| is_newer(&base_snapshot.storage_version)) {
        history.new_snapshot_reason.set(Some("the cluster was downgraded"));
    }
}

fn warn_recipients_changed(old: &[String], new: &[String]) {
    let list = |keys: &[String]| if keys.is_empty() { "none".to_owned() } else { keys.join(" ") };
    warn!(
        old = list(old),
        new = list(new),
        "the recipients differ from those of the last base. Only the new keys will restore later points"
    );
}

/// Checks that a member begins to send a snapshot, and that the work directory has free space for
/// it.
async fn try_snapshot(options: &FollowOptions, members: &[Member]) -> Result {
    let mut result = Ok(0);
    for member in members {
        let open_stream = async {
            let client = Member::connect(&member.endpoint).await?.client;
            Ok(Box::pin(client.with_timeout(READ_TIMEOUT_MIN).snapshot()).await?.total_bytes)
        };
        result = open_stream.await;
        let try_next_member = result.as_ref().is_err_and(|error| !is_fatal(error));
        if !try_next_member {
            break;
        }
    }
    let bytes = result?;
    let work_dir = &options.work_dir;
    if OsDisk.free_bytes(work_dir).is_some_and(|free| free < bytes) {
        let problem = format!("{work_dir:?} has less than {} free", gotext::size(bytes));
        return Err(std::io::Error::other(problem).into());
    }
    Ok(())
}

/// Finds the end of a timeline, and its fingerprint. After a kill, the stored head may lack the
/// last segment or base.
pub(super) async fn recover_head(
    store: &Store,
    timeline: &Timeline,
    is_same_raft_log: bool,
) -> Result<(Head, Vec<u8>)> {
    // Storing the first base snapshot may outlast a session, or even the process.
    let awaits_base =
        is_same_raft_log && timeline.base_snapshots.is_empty() && timeline.problems.is_empty();
    let point = timeline.end();
    let base_snapshot = timeline.bases_for(point.revision).next();
    let is_restorable = base_snapshot.is_some() || awaits_base;
    let (Some(stored_head), true) = (&timeline.head, is_restorable) else {
        let problem = timeline.problems.last().map(Error::to_string);
        return Err(problem.map_or(Discontinuity::NoBase, Discontinuity::Lost).into());
    };
    let is_earlier = |segment: &Result<SegmentRange>| {
        segment.as_ref().is_ok_and(|segment_range| segment_range.last.revision < point.revision)
    };
    let fingerprint = match timeline.segments().find(|segment| !is_earlier(segment)).transpose()? {
        None => {
            base_snapshot.map(|base_snapshot| base_snapshot.fingerprint.clone()).unwrap_or_default()
        }
        Some(segment_range) => match last_fingerprint(store, timeline.id, segment_range).await {
            Err(error) if error.is_loss() => {
                return Err(Discontinuity::Lost(error.to_string()).into());
            }
            fingerprint => fingerprint?,
        },
    };
    let mut base_snapshots: Vec<_> = timeline.expected_bases().collect();
    if let Some(base_snapshot) = base_snapshot
        && !base_snapshots.contains(&base_snapshot.restore_point)
    {
        base_snapshots.push(base_snapshot.restore_point);
        base_snapshots.sort_unstable();
    }
    Ok((Head { restore_point: point, base_snapshots, ..stored_head.clone() }, fingerprint))
}

/// The last revision of a timeline.
#[derive(Clone, Copy)]
struct LastRevision<'a> {
    revision: i64,
    /// Empty if it is unknown.
    fingerprint: &'a [u8],
    /// Whether the cluster's Raft log shows no sign of a restore since.
    is_same_raft_log: bool,
}

/// Opens the stream after a revision. If that has a fingerprint, it is read again and compared,
/// since a restored cluster may have the same ID and other changes.
async fn open_stream_after(
    store: &Store,
    source: &Member,
    last: LastRevision<'_>,
    history: &SessionHistory,
) -> Result<RevisionStream> {
    let client = source.client.clone();
    let cluster = source.probe.cluster;
    let LastRevision { revision, fingerprint, is_same_raft_log } = last;
    let open_stream = async {
        if !fingerprint.is_empty() {
            let mut revision_stream =
                RevisionStream::open(client.clone(), cluster, revision).await?;
            match revision_stream.next().await {
                Ok(received)
                    if store.encryption().fingerprint_matches(fingerprint, &received.changes) =>
                {
                    return Ok(revision_stream);
                }
                Ok(_) => return Err(Discontinuity::RevisionMismatch(revision).into()),
                // The cluster still has every revision that the backup lacks.
                Err(_) if is_same_raft_log && revision_stream.is_only_next_compacted() => {
                    history
                        .new_snapshot_reason
                        .set(Some("the last revision is compacted, and could not be compared"));
                }
                Err(error) => return Err(error),
            }
        }
        RevisionStream::open(client, cluster, revision.saturating_add(1)).await
    };
    timeout(history.read_timeout(), Box::pin(open_stream))
        .await
        .map_err(|_| history.record_stall())?
}
