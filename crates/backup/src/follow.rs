//! The backup process: copies a cluster's revisions and bases to a store, and recovers from the failures of both.
//!
//! A *session* lasts as long as one watch stream on one member. It begins by choosing that member ([`members`]), and by
//! checking that the cluster continues the newest timeline ([`start`]). Then four loops run side by side on one thread:
//! [`clock`] notes when the cluster was at which revision, [`recorder`] writes segments, [`bases`] takes snapshots, and
//! [`audit`] compares the members' hashes. So a large base holds up no revisions. [`upkeep`], [`pages`] and the
//! [`transfer`] of a base outlive sessions.

mod audit;
mod bases;
mod clock;
mod feed;
mod heartbeat;
mod members;
mod pages;
mod patrol;
mod recorder;
mod snapshot;
mod start;
mod status;
mod transfer;
mod upkeep;
mod verdict;
mod votes;
mod writer;

use std::path::PathBuf;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use client::{Code, EtcdError};
use futures_util::FutureExt;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tracing::{error, info, warn};

use crate::catalog::timeline_ids;
use crate::{Discontinuity, Error, Result, Retention, Store, base, location};
use audit::Audit;
use bases::{Bases, Pending};
use clock::Clock;
pub use members::Endpoint;
use recorder::Recorder;
use start::{Past, Start};
use status::Status;
use writer::Writer;

/// How long the backup process waits for the store after it was asked to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);
/// How long the cluster may send nothing on a stream on which data is due.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// How often the error about another cluster is repeated.
const REMINDER_PAUSE: Duration = Duration::from_secs(60);

/// How a cluster is followed.
#[derive(Clone, Debug)]
pub struct FollowOptions {
    /// The members, in the order of preference.
    pub endpoints: Vec<Endpoint>,
    /// The id of a cluster that may take the place of the store's.
    pub accepted_cluster: Option<u64>,
    /// How long revisions wait in memory before they are written.
    pub flush_interval: Duration,
    /// How often the cluster is asked for its revision. This is the precision of the recorded times.
    pub probe_interval: Duration,
    /// The age of the newest base at which another is taken, if the cluster has changed.
    pub base_interval: Duration,
    /// The longest time between two writes while the cluster is idle.
    pub idle_interval: Duration,
    /// The longest time between two comparisons of the members' hashes. With `None`, only bases are compared.
    pub hash_interval: Option<Duration>,
    /// What the backup process keeps of its timeline. With `None`, it removes no point.
    pub retention: Option<Retention>,
    /// The age at which segments are merged. With `None`, they stay as they are.
    pub merge_after: Option<Duration>,
    /// The addresses, as `HOST:PORT`, at which metrics and health are served.
    pub metrics_addresses: Vec<String>,
    /// Where a snapshot is kept while it is verified and uploaded.
    pub work_dir: PathBuf,
}

/// What all parts of the backup process work with.
#[derive(Clone, Copy)]
struct Context<'a> {
    options: &'a FollowOptions,
    writer: &'a Writer<'a>,
    status: &'a Status,
}

/// Follows a cluster until `stop` completes, and then writes the revisions that are still in memory.
///
/// # Errors
/// If the store is unusable at the start or the stop, the cluster denies access or is not the store's at the start, or
/// another backup process takes over. Other failures are logged and retried.
pub async fn follow(
    store: &Store,
    options: &FollowOptions,
    stop: impl Future<Output = ()>,
) -> Result {
    announce(store);
    base::scratch_file(&options.work_dir)?;
    let status = Arc::new(Status::new(options));
    let _pages = pages::serve(&options.metrics_addresses, &status).await?;
    let writer = Writer::new(store, &status, options.retention);
    let context = Context { options, writer: &writer, status: &status };
    let stop = stop.shared();
    let overdue = stop.clone().then(|()| sleep(STOP_TIMEOUT));
    tokio::select! {
        result = Box::pin(run_sessions(context, stop)) => result,
        never = Box::pin(upkeep::run(context)) => match never {},
        () = overdue => Err(Error::Refused(
            "the store did not accept the last revisions. The next start reads them again".to_owned(),
        )),
    }
}

fn announce(store: &Store) {
    let labels = store.encryption().labels();
    let encryption =
        if labels.is_empty() { "none".to_owned() } else { format!("to {}", labels.join(" ")) };
    info!(store = store.name(), encryption, "starting the follower");
    if let Some(variable) = location::endpoint_variable().filter(|_| store.is_new_directory()) {
        warn!(
            variable,
            "the new store is a local directory, although an endpoint for S3 is set. For a bucket, write s3://BUCKET/PREFIX"
        );
    }
}

async fn run_sessions(context: Context<'_>, stop: impl Future<Output = ()>) -> Result {
    let mut stop = pin!(stop);
    let mut backoff = Backoff::up_to(Duration::from_secs(2));
    let mut past = Past::default();
    let mut pending = None;
    let mut reminded: Option<Instant> = None;
    loop {
        let starting = async {
            backoff.wait().await;
            let newest = match context.writer.timeline() {
                None => timeline_ids(context.writer.store).await?.pop(),
                own => own,
            };
            Box::pin(Start::new(context, newest, &past)).await
        };
        let start = tokio::select! {
            start = starting => start,
            () = &mut stop => return Ok(()),
        };
        let error = match start {
            Ok(start) => {
                past.discontinuity = None;
                reminded = None;
                match Box::pin(run_session(context, start, &past, &mut pending, stop.as_mut()))
                    .await?
                {
                    Some(error) => error,
                    None => return Ok(()),
                }
            }
            Err(error) => error,
        };
        context.status.note_interruption(&error);
        match error {
            Error::Discontinuity(cause) => {
                let earlier_fork = past.discontinuity.take().filter(Discontinuity::is_fork);
                past.discontinuity = earlier_fork.or(Some(cause));
            }
            error if is_fatal(&error) => return Err(error),
            Error::Store { .. } | Error::OtherCluster(_) | Error::File(_)
                if !context.writer.has_claimed() =>
            {
                return Err(error);
            }
            Error::OtherCluster(_) if reminded.is_some_and(|it| it.elapsed() < REMINDER_PAUSE) => {}
            Error::OtherCluster(_) => {
                reminded = Some(Instant::now());
                error!(%error, "the backup has stopped");
            }
            error => warn!(%error, "cannot follow the cluster; trying again"),
        }
    }
}

/// Returns what has ended the session; `None` for `stop`.
async fn run_session<'a>(
    context: Context<'a>,
    Start { member, mut feed, timeline, head, is_same_log }: Start,
    past: &Past,
    pending: &mut Option<Pending<'a>>,
    stop: Pin<&mut impl Future<Output = ()>>,
) -> Result<Option<Error>> {
    let id = timeline.id;
    let endpoint = &member.endpoint.name;
    info!(timeline = id.number, revision = head.mark.revision, endpoint, "following the cluster");
    if !is_same_log && let Some(outdated) = pending.take() {
        outdated.abandon(past);
    }
    if let Some(pending) = pending {
        pending.limit_to(head.mark.revision);
    }
    context.writer.enter(id, head.upkeep);
    context.status.note_start(id, head.mark, timeline.bases.last());
    let clock = Clock::new(head.mark, member.probe);
    let base_marks = watch::Sender::new(head.bases.clone());
    let hashes = watch::Sender::new(head.hashes.clone());
    let mut recorder = Recorder::new(
        context,
        &member.client,
        &clock,
        id,
        head,
        base_marks.subscribe(),
        hashes.subscribe(),
    );
    let mut bases = Bases::new(context, timeline, recorder.stored(), base_marks, past);
    let mut audit = Audit::new(context, member.probe, recorder.stored(), hashes, past);
    let end = tokio::select! {
        Err(error) = Box::pin(clock.run(context, &member.client)) => Some(error),
        Err(error) = Box::pin(recorder.run(&mut feed, past)) => Some(error),
        Err(error) = Box::pin(bases.run(&member.client, pending)) => Some(error),
        Err(error) = Box::pin(audit.run()) => Some(error),
        () = stop => None,
    };
    // If the cluster is gone for good, the revisions in memory are the only copy.
    let finished = async {
        recorder.write_segment().await?;
        if end.is_none() {
            Box::pin(audit.finish()).await;
        }
        recorder.sign_off(end.is_none()).await
    };
    match Box::pin(finished).await {
        Err(error @ Error::Discontinuity(_)) if end.is_some() => Ok(Some(error)),
        finished => finished.map(|()| end),
    }
}

/// Whether only the operator can remove the cause of an error.
fn is_fatal(error: &Error) -> bool {
    use client::Error::{Config, Endpoint, NoEndpoints, Tls};
    match error {
        Error::Refused(_) | Error::Cluster(Config(_) | Endpoint { .. } | NoEndpoints | Tls(_)) => {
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

fn stalled() -> Error {
    client::Error::Unexpected("a stream on which the member has stopped sending").into()
}

/// Spaces out attempts. The first begins at once, and so does one that follows a long attempt.
struct Backoff {
    due: Instant,
    pause: Duration,
    pause_max: Duration,
}

impl Backoff {
    fn up_to(pause_max: Duration) -> Self {
        Self { due: Instant::now(), pause: Duration::from_millis(50), pause_max }
    }

    async fn wait(&mut self) {
        tokio::time::sleep_until(self.due).await;
        self.due = Instant::now() + self.pause;
        self.pause = (self.pause * 2).min(self.pause_max);
    }
}
