//! `--standby`: performs the network and disk I/O for the decisions of [`standby`].
//!
//! Its tasks run on the `peers` thread: [`startup`] admits clients, [`lag`] measures replication
//! lag, and [`calls`] serves `/standby`. A member that accepts a failover records it and restarts,
//! and [`complete_failover`] then rewrites its files. Every member, even without the flag, runs
//! failover detection ([`failover_detector`]) to learn whether it has been fenced.

mod calls;
mod failover_detector;
mod lag;
mod metrics;
mod space;
mod startup;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use cluster::{Contact, TimeLimits};
use datadir::survey::Refusal;
use platform::{Clock, OsClock, OsDisk, uptime};
use rpc::{Standby, StandbyCall, State};
use standby::takeover::Plan;
use standby::{DetectorLimits, Lag, StandbyFiles};
use tokio::runtime::Handle;
use tokio::sync::{Mutex, mpsc};
use tracing::info;

pub(crate) use self::failover_detector::SharedDetector;
use crate::peers::requests::PeerRequests;
use crate::shared::Shared;
use crate::shared::start_report::StartReport;
use crate::start::failure::StartFailure;
use crate::storage::disk_guard::DiskGuard;
use crate::{Config, LaunchError};

/// The number of bytes between progress messages while the database is copied.
const PROGRESS_BYTES: u64 = 256 << 20;

/// The panic payload with which a standby exits after accepting a failover. It next starts in the
/// new cluster, so a panic hook may restart the process, as the `etcd` binary does.
#[derive(Clone, Copy, Debug)]
pub struct RestartToTakeOver;

/// Completes a failover that the member has accepted, and returns the last one. This does not
/// depend on `--standby`, because the files may be half changed.
pub(crate) fn complete_failover(
    config: &Config,
    report: &StartReport,
) -> Result<Option<Plan>, StartFailure> {
    let progress = |bytes: u64| {
        if bytes.is_multiple_of(PROGRESS_BYTES) {
            const TEXT: &str = "standby: copying the database for the new cluster";
            report.working(TEXT);
            info!("copied-bytes" = bytes, "{TEXT}");
        }
    };
    let files = StandbyFiles(config.files());
    files.complete(wal::Options::default(), progress).map_err(|err| match err {
        ::standby::Error::Newer(newer) => Refusal::Newer(newer).into(),
        other => {
            let source = std::io::Error::other(other);
            LaunchError::data_dir("complete the takeover in", &files.0.member_dir(), source).into()
        }
    })
}

/// What the tasks of a standby share with its transport.
pub(crate) struct StandbyContext {
    pub(crate) standby: Arc<Standby>,
    files: StandbyFiles<OsDisk>,
    cluster_id: u64,
    /// The failover that created this cluster.
    failover: Option<Plan>,
    /// See [`Contact::Busy`].
    is_failing_over: AtomicBool,
    /// Whether the disk has had no space for a snapshot since the member was last up to date.
    pub(crate) lacks_space_for_snapshot: AtomicBool,
    /// Held while a request to `/standby` uses the disk.
    disk_lock: Arc<Mutex<()>>,
    limits: TimeLimits,
    failover_detector: Arc<SharedDetector>,
}

impl StandbyContext {
    /// Records a peer's message, and returns whether to pass it to Raft.
    pub(crate) fn accepts_message(&self, message: &raft::Message, state: &State) -> bool {
        let is_admitted =
            self.failover_detector.admits(message, state.is_learner.load(Ordering::Relaxed));
        if is_admitted {
            self.standby.lag().on_message(message, self.standby.now());
        }
        is_admitted
    }

    /// The standby status that this member reports to its peers.
    pub(crate) fn contact(&self) -> Contact {
        match self.is_failing_over.load(Ordering::SeqCst) {
            true => Contact::Busy,
            false => Contact::Standby(self.cluster_id),
        }
    }
}

/// A standby's tasks, before they are spawned.
pub(crate) struct Tasks {
    pub(crate) context: Arc<StandbyContext>,
    calls: mpsc::Receiver<StandbyCall>,
}

impl Tasks {
    pub(crate) fn new(
        config: &Config,
        cluster_id: u64,
        failover: Option<Plan>,
        failover_detector: Arc<SharedDetector>,
    ) -> Self {
        let files = StandbyFiles(config.files());
        let limits = config.timeouts();
        let data_age = files.age(OsClock::new().unix_time(), uptime());
        let lag = Lag::new(
            config.extra.standby_max_staleness(),
            DetectorLimits::new(limits).silence,
            data_age,
        );
        let (standby, calls) = Standby::new(lag);
        let standby = Arc::new(standby);
        let is_failing_over = AtomicBool::new(false);
        let disk_lock = Arc::default();
        let context = StandbyContext {
            standby,
            files,
            cluster_id,
            failover,
            is_failing_over,
            lacks_space_for_snapshot: AtomicBool::new(false),
            disk_lock,
            limits,
            failover_detector,
        };
        Self { context: Arc::new(context), calls }
    }

    /// Spawns the tasks. `commit_index` is the one in the WAL.
    pub(crate) fn start(
        self,
        shared: &Shared<'_>,
        requests: &Arc<PeerRequests>,
        commit_index: u64,
        guard: DiskGuard,
        runtime: &Handle,
    ) {
        let Self { context, calls } = self;
        metrics::register(&shared.metrics, &shared.state, &context.standby);
        runtime.spawn(lag::measure(Arc::clone(&context), Arc::clone(requests)));
        runtime.spawn(lag::monitor_leader_contact(
            Arc::clone(&context),
            Arc::clone(requests),
            context.files.current_at(),
            shared.consensus.clone(),
        ));
        runtime.spawn(space::monitor(
            Arc::clone(&context),
            Arc::clone(&shared.state),
            Arc::clone(&shared.metrics),
            guard,
        ));
        let readiness = Arc::clone(&shared.readiness);
        runtime.spawn(startup::run(commit_index, readiness, context, Arc::clone(requests), calls));
    }
}
