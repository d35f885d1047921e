//! `--standby`: carries out the decisions of [`cluster::standby`] with sockets and the system's disk.
//!
//! Two tasks run on the thread `peers`: [`lag`] measures how far the member is behind, and [`calls`] answers `/standby`. A member that
//! accepts a takeover records it and restarts, and [`complete_takeover`] then changes its files.

mod calls;
mod lag;
mod metrics;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use cluster::standby::takeover::Plan;
use cluster::standby::{Contact, Lag};
use platform::{Clock, OsClock, OsDisk};
use replica::TimeLimits;
use replica::standby::StandbyFiles;
use rpc::{Standby, StandbyCall};
use settings::ExtraSettings;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tracing::info;

use crate::peers::requests::PeerRequests;
use crate::shared::Shared;
use crate::start::systemd_report::StartReport;
use crate::{Config, LaunchError, heal};

/// The copy of the database is logged after each so many bytes.
const PROGRESS_BYTES: u64 = 256 << 20;

/// The payload of the panic with which a standby ends its process when it has accepted a takeover. Its next start is in the new
/// cluster, so a panic hook may restart the program, as that of the `etcd` binary does.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct RestartToTakeOver;

/// Carries out a takeover that the member has accepted, and returns the last one. This does not depend on `--standby`, because the files
/// may be half changed.
pub(crate) fn complete_takeover(
    config: &Config,
    report: &StartReport,
) -> Result<Option<Plan>, LaunchError> {
    let progress = |bytes: u64| {
        if bytes.is_multiple_of(PROGRESS_BYTES) {
            const TEXT: &str = "standby: copying the database for the new cluster";
            report.working(TEXT);
            info!("copied-bytes" = bytes, "{TEXT}");
        }
    };
    let files = StandbyFiles(heal::files(config));
    files.complete(wal::Options::default(), progress).map_err(|err| {
        LaunchError::data_dir(
            "complete the takeover in",
            &files.0.member_dir,
            std::io::Error::other(err),
        )
    })
}

/// What the tasks of a standby share with its transport.
pub(crate) struct Role {
    pub(crate) standby: Arc<Standby>,
    files: StandbyFiles<OsDisk>,
    cluster_id: u64,
    /// The takeover that has made this cluster.
    takeover: Option<Plan>,
    /// See [`Contact::Busy`].
    is_busy: AtomicBool,
    limits: TimeLimits,
}

impl Role {
    /// How this member answers the others.
    pub(crate) fn contact(&self) -> Contact {
        match self.is_busy.load(Ordering::SeqCst) {
            true => Contact::Busy,
            false => Contact::Standby(self.cluster_id),
        }
    }
}

/// The tasks of a standby before their start.
pub(crate) struct Tasks {
    pub(crate) role: Arc<Role>,
    calls: mpsc::Receiver<StandbyCall>,
}

impl Tasks {
    pub(crate) fn new(
        config: &Config,
        extra: &ExtraSettings,
        cluster_id: u64,
        takeover: Option<Plan>,
    ) -> Self {
        let files = StandbyFiles(heal::files(config));
        let age = files.current_at().and_then(|at| OsClock::new().unix_time().checked_sub(at));
        let (standby, calls) = Standby::new(Lag::new(extra.standby_max_staleness(), age));
        let standby = Arc::new(standby);
        let is_busy = AtomicBool::new(false);
        let role =
            Role { standby, files, cluster_id, takeover, is_busy, limits: config.time_limits() };
        Self { role: Arc::new(role), calls }
    }

    pub(crate) fn start(self, shared: &Shared<'_>, requests: &Arc<PeerRequests>, runtime: &Handle) {
        let Self { role, calls } = self;
        metrics::show(&shared.metrics, &shared.state, &role.standby);
        runtime.spawn(lag::measure(Arc::clone(&role), Arc::clone(requests)));
        runtime.spawn(lag::watch(
            Arc::clone(&role),
            Arc::clone(requests),
            shared.consensus.clone(),
        ));
        runtime.spawn(calls::serve(role, Arc::clone(requests), calls));
    }
}
