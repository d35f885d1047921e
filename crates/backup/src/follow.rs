//! Continuous backup: streams a cluster's revisions and base snapshots to a store, and recovers
//! from failures of either side.
//!
//! A *session* lasts as long as one watch stream on one member. It begins by choosing that member
//! ([`members`]), and by checking that the cluster continues the newest timeline ([`start`]). Then
//! four loops run concurrently on one thread: [`clock`] timestamps revisions, [`recorder`] writes
//! segments, [`base_scheduler`] takes snapshots, and [`hash_check`] compares the members' hashes. A
//! large base snapshot therefore does not block revisions. Pruning and merging ([`maintenance`]),
//! the HTTP endpoints ([`http_server`]) and the [`transfer`] of a base outlive sessions.
//! If no member continues the timeline, the [`succession`] chooses the cluster of the next one.
//!
//! Several processes may share a store, and the [`election`] makes one its owner. The session of
//! any other begins as a [`spare`]. A *term* lasts until a process learns that another owns the
//! store. It then forgets all that it knew of the store, and drops its unfinished work. Only the
//! HTTP endpoints, the [`sightings`] and the [`report`] to the members outlive terms.

mod ancestry;
mod base_scheduler;
mod clock;
mod election;
mod hash_check;
mod heartbeat;
mod http_server;
mod loss_detector;
mod maintenance;
mod member_hashes;
mod members;
mod recorder;
mod report;
mod revision_stream;
mod sightings;
mod snapshot;
mod snapshot_check;
mod spare;
mod start;
mod status;
mod succession;
mod transfer;
mod writer;

use std::path::PathBuf;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use client::{Code, EtcdError};
use futures_util::FutureExt;
use platform::Throttle;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tracing::{error, info, warn};

use crate::catalog::timeline_ids;
use crate::{Discontinuity, Error, Result, Retention, Store, local_db};
use base_scheduler::{BaseScheduler, PendingSnapshot};
use clock::Clock;
use election::Election;
use hash_check::HashChecker;
pub use members::Endpoint;
use recorder::Recorder;
use sightings::Sightings;
use start::{SessionHistory, SessionStart};
use status::Status;
use writer::Writer;

/// The timeout for the final writes to the store at shutdown.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);
/// The read timeout for a stream on which data is expected.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// How often a backup that waits logs the reason.
const MISMATCH_LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Options for continuous backup.
#[derive(Clone, Debug)]
pub struct FollowOptions {
    /// The members, in the order of preference.
    pub endpoints: Vec<Endpoint>,
    /// The IDs of clusters that may replace the one in the store, whatever their data.
    pub accepted_clusters: Vec<u64>,
    /// The timeout that the clients of the endpoints have for a short request.
    pub command_timeout: Duration,
    /// How long revisions wait in memory before they are written.
    pub flush_interval: Duration,
    /// How often the cluster's revision is polled. This is the precision of the recorded
    /// timestamps.
    pub probe_interval: Duration,
    /// The age of the newest base at which another is taken, if the cluster has changed.
    pub base_interval: Duration,
    /// The longest time between two writes while the cluster is idle.
    pub idle_interval: Duration,
    /// The maximum interval between hash checks. With `None`, only base snapshots are checked.
    pub hash_interval: Option<Duration>,
    /// The retention policy for the current timeline. `None` disables pruning.
    pub retention: Option<Retention>,
    /// The age at which segments are merged. With `None`, they stay as they are.
    pub merge_after: Option<Duration>,
    /// The addresses, as `HOST:PORT`, at which metrics and health are served.
    pub metrics_addresses: Vec<String>,
    /// Where a snapshot is kept while it is verified and uploaded.
    pub work_dir: PathBuf,
}

/// State shared by all tasks of the backup process.
#[derive(Clone, Copy)]
struct Context<'a> {
    options: &'a FollowOptions,
    writer: &'a Writer<'a>,
    status: &'a Status,
    election: &'a Election,
    sightings: &'a Sightings,
}

/// Follows a cluster until `stop` completes, and then writes the revisions that are still in
/// memory. While another process does that with the same store, it waits as a spare.
///
/// # Errors
/// If the store is unusable at startup or shutdown, or the cluster denies access. Other failures
/// are logged and retried.
pub async fn follow(
    store: &Store,
    options: &FollowOptions,
    stop: impl Future<Output = ()>,
) -> Result {
    log_startup(store);
    local_db::scratch_file(&options.work_dir)?;
    let status = Arc::new(Status::new(options));
    let _http_server = http_server::serve(&options.metrics_addresses, &status).await?;
    let sightings = &Sightings::default();
    let stop = stop.shared();
    let stop_timeout = stop.clone().then(|()| sleep(STOP_TIMEOUT));
    tokio::select! {
        result = Box::pin(run_terms(store, options, &status, sightings, stop)) => result,
        never = Box::pin(report::run(store, options, &status, sightings)) => match never {},
        () = stop_timeout => Err(Error::Rejected(
            "the store did not accept the last revisions. The next start reads them again".to_owned(),
        )),
    }
}

fn log_startup(store: &Store) {
    let labels = store.encryption().labels();
    let encryption =
        if labels.is_empty() { "none".to_owned() } else { format!("to {}", labels.join(" ")) };
    info!(store = store.name(), encryption, "starting the follower");
}

async fn run_terms(
    store: &Store,
    options: &FollowOptions,
    status: &Status,
    sightings: &Sightings,
    stop: impl Future<Output = ()> + Clone,
) -> Result {
    let election = &Election::new(options.flush_interval);
    loop {
        let writer = &Writer::new(store, status, &election.identity, options.retention);
        let context = Context { options, writer, status, election, sightings };
        let result = tokio::select! {
            result = Box::pin(run_sessions(context, stop.clone())) => result,
            never = Box::pin(maintenance::run(context)) => match never {},
        };
        let Err(Error::NotOwner(reason)) = result else { return result };
        warn!(reason, "leaving the store to another follower");
        status.record_deferral(reason);
        election.join();
        if writer.has_claimed_store() {
            election.record_loss(Instant::now());
        }
        // The new owner needs time to write its first head, or the store would look abandoned.
        tokio::select! {
            () = sleep(options.flush_interval) => {}
            () = stop.clone() => return Ok(()),
        }
    }
}

async fn run_sessions(context: Context<'_>, stop: impl Future<Output = ()>) -> Result {
    let mut stop = pin!(stop);
    let mut backoff = Backoff::up_to(Duration::from_secs(2));
    let mut history = SessionHistory::default();
    let mut pending_snapshot = None;
    let mut mismatch_throttle = Throttle::new(MISMATCH_LOG_INTERVAL);
    loop {
        let start_session = async {
            backoff.wait().await;
            if context.writer.has_claimed_store() {
                context.writer.check_owner().await?;
            } else {
                context.writer.store.forget_listings();
            }
            let newest = match context.writer.timeline() {
                None => timeline_ids(context.writer.store).await?.pop(),
                current => current,
            };
            Box::pin(SessionStart::new(context, newest, &history)).await
        };
        let start = tokio::select! {
            start = start_session => start,
            () = &mut stop => return Ok(()),
        };
        let error = match start {
            Ok(start) => {
                history.discontinuity = None;
                context.election.join();
                match Box::pin(run_session(
                    context,
                    start,
                    &history,
                    &mut pending_snapshot,
                    stop.as_mut(),
                ))
                .await?
                {
                    Some(error) => error,
                    None => return Ok(()),
                }
            }
            Err(error) => error,
        };
        if matches!(error, Error::NotOwner(_)) {
            return Err(error);
        }
        context.status.record_interruption(&error);
        if !matches!(error, Error::OtherCluster(_)) {
            history.findings.take();
            mismatch_throttle.reset();
        }
        match error {
            Error::Discontinuity(cause) => {
                // An earlier fork takes precedence over any later cause.
                if !history.discontinuity.as_ref().is_some_and(Discontinuity::is_fork) {
                    history.discontinuity = Some(cause);
                }
            }
            error if is_fatal(&error) => return Err(error),
            Error::Store { .. } | Error::File(_) if !context.election.has_joined() => {
                return Err(error);
            }
            Error::OtherCluster(_) => {
                if mismatch_throttle.is_due(Instant::now()) {
                    error!(%error, "the backup has stopped");
                }
            }
            error => warn!(%error, "cannot follow the cluster; trying again"),
        }
    }
}

/// Returns the error that ended the session, or `None` if `stop` completed.
async fn run_session<'a>(
    context: Context<'a>,
    mut start: SessionStart,
    history: &SessionHistory,
    pending_snapshot: &mut Option<PendingSnapshot<'a>>,
    mut stop: Pin<&mut impl Future<Output = ()>>,
) -> Result<Option<Error>> {
    let clock = Clock::new(start.head.restore_point, start.member.probe);
    if !context.writer.has_claimed_store() {
        let client = start.member.client.clone();
        let takeover = tokio::select! {
            Err(error) = Box::pin(clock.run(context, &client)) => Err(error),
            result = Box::pin(spare::wait_and_take_over(context, &mut start, &clock, history)) => result,
            () = &mut stop => return Ok(None),
        };
        if let Err(error) = takeover {
            return Ok(Some(start::leave_to_owner(error)));
        }
    }
    let SessionStart { member, mut revision_stream, timeline, head, is_same_raft_log } = start;
    let id = timeline.id;
    let endpoint = &member.endpoint.name;
    info!(
        timeline = id.number,
        revision = head.restore_point.revision,
        endpoint,
        "following the cluster"
    );
    if !is_same_raft_log && let Some(outdated) = pending_snapshot.take() {
        outdated.abandon(history);
    }
    if let Some(pending_snapshot) = pending_snapshot {
        pending_snapshot.limit_to(head.restore_point.revision);
    }
    context.writer.set_timeline(id, head.maintenance);
    context.status.record_start(id, head.restore_point, timeline.base_snapshots.last(), true);
    let base_restore_points = watch::Sender::new(head.base_snapshots.clone());
    let hashes = watch::Sender::new(head.hashes.clone());
    let mut recorder = Recorder::new(
        context,
        &member.client,
        &clock,
        id,
        head,
        base_restore_points.subscribe(),
        hashes.subscribe(),
    );
    let mut base_scheduler = BaseScheduler::new(
        context,
        timeline,
        recorder.flush_progress(),
        base_restore_points,
        history,
    );
    let mut hash_checker =
        HashChecker::new(context, member.probe, recorder.flush_progress(), hashes, history);
    let end_error = tokio::select! {
        Err(error) = Box::pin(clock.run(context, &member.client)) => Some(error),
        Err(error) = Box::pin(recorder.run(&mut revision_stream, history)) => Some(error),
        Err(error) = Box::pin(base_scheduler.run(&member.client, pending_snapshot)) => Some(error),
        Err(error) = Box::pin(hash_checker.run()) => Some(error),
        () = stop => None,
    };
    // If the cluster is gone for good, the revisions in memory are the only copy.
    let final_flush = async {
        recorder.write_segment().await?;
        if end_error.is_none() {
            Box::pin(hash_checker.finish()).await;
        }
        recorder.write_final_head(end_error.is_none()).await
    };
    match Box::pin(final_flush).await {
        Err(error @ Error::Discontinuity(_)) if end_error.is_some() => Ok(Some(error)),
        final_flush => final_flush.map(|()| end_error),
    }
}

/// Whether only the operator can remove the cause of an error.
fn is_fatal(error: &Error) -> bool {
    use client::Error::{Config, Endpoint, NoEndpoints, Tls};
    match error {
        Error::Rejected(_) | Error::Cluster(Config(_) | Endpoint { .. } | NoEndpoints | Tls(_)) => {
            true
        }
        Error::Cluster(error) => {
            error.code() == Code::PermissionDenied
                || error.is(EtcdError::AuthFailed)
                || error.is(EtcdError::UserEmpty)
        }
        _ => false,
    }
}

fn other_cluster() -> Error {
    client::Error::Unexpected("an answer of another cluster").into()
}

fn stalled() -> Error {
    client::Error::Unexpected("a stream on which the member has stopped sending").into()
}

/// Retry backoff. There is no delay before the first attempt, or after a long one.
struct Backoff {
    next_attempt_at: Instant,
    delay: Duration,
    delay_max: Duration,
}

impl Backoff {
    fn up_to(delay_max: Duration) -> Self {
        Self { next_attempt_at: Instant::now(), delay: Duration::from_millis(50), delay_max }
    }

    async fn wait(&mut self) {
        tokio::time::sleep_until(self.next_attempt_at).await;
        self.next_attempt_at = Instant::now() + self.delay;
        self.delay = (self.delay * 2).min(self.delay_max);
    }
}
