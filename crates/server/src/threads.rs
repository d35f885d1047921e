//! The threads of a member. Each has a module with a function `start`, and [`Threads`] stops them
//! in order.
//!
//! Consensus is a task on the thread `peers`. The acceptors are in [`crate::ports`].

pub(crate) mod access_log;
pub(crate) mod apply;
pub(crate) mod audit;
pub(crate) mod certificate_check;
pub(crate) mod client_io;
pub(crate) mod commit;
pub(crate) mod consensus;
pub(crate) mod disk;
#[cfg(test)]
mod loom_tests;
pub(crate) mod peers;
pub(crate) mod publisher;
pub(crate) mod reclaim;
pub(crate) mod scrub;
pub(crate) mod snapshot_files;
#[cfg(test)]
mod test_state;
pub(crate) mod trace_export;
pub(crate) mod watch;

use std::sync::Arc;
use std::sync::mpsc::SyncSender;
use std::thread::JoinHandle;
use std::time::Instant;

use datadir::DataDir;
use platform::OsDisk;
use rpc::{AccessLog, Inbox, ReactorMessage};
use transport::Transport;

use self::access_log::AccessLogWriter;
use self::audit::AuditHandle;
use self::certificate_check::CertificateCheck;
use self::consensus::ConsensusHandle;
use self::scrub::ScrubHandle;
use self::trace_export::Exporter;
use crate::peers::requests::PeerRequests;
use crate::shared::spawn::join;
use crate::storage::disk_guard::DiskGuard;
use crate::storage::index_cache::{self, ClosedDatabase};

/// All threads of a member except the acceptors, with the queues through which they are stopped.
#[derive(Debug)]
pub(crate) struct Threads {
    pub(crate) inboxes: Arc<[Arc<Inbox>]>,
    pub(crate) client_io: Vec<JoinHandle<()>>,
    pub(crate) consensus: ConsensusHandle,
    pub(crate) snapshot_files: JoinHandle<()>,
    pub(crate) disk: JoinHandle<()>,
    pub(crate) disk_guard: DiskGuard,
    pub(crate) to_apply: SyncSender<::apply::Input>,
    pub(crate) apply: JoinHandle<::apply::Applier>,
    pub(crate) commit: JoinHandle<ClosedDatabase>,
    pub(crate) watch: JoinHandle<()>,
    pub(crate) scrub: ScrubHandle,
    pub(crate) transport: Arc<Transport>,
    pub(crate) requests: Arc<PeerRequests>,
    pub(crate) audit: AuditHandle,
    pub(crate) reporters: Reporters,
    /// The data directory, for the index cache.
    pub(crate) files: DataDir<OsDisk>,
}

/// The threads that report on the member, and start before its state is restored.
#[derive(Debug)]
pub(crate) struct Reporters {
    pub(crate) exporter: Option<Exporter>,
    pub(crate) access_log: Option<AccessLogWriter>,
    pub(crate) certificate_check: Option<CertificateCheck>,
}

impl Reporters {
    /// The queue for the lines of the access log, if there is one.
    pub(crate) fn access_log_queue(&self) -> Option<Arc<AccessLog>> {
        self.access_log.as_ref().map(|writer| Arc::clone(&writer.queue))
    }
}

impl Threads {
    /// Drains in-flight RPCs, transfers leadership, flushes all buffered state to disk, and saves
    /// the index cache.
    pub(crate) fn stop(self) {
        let stopping_since = Instant::now();
        self.disk_guard.stop();
        let is_intact = self.scrub.stop();
        if let Some(check) = self.reporters.certificate_check {
            check.stop();
        }
        self.audit.stop();
        for inbox in self.inboxes.iter() {
            inbox.push(ReactorMessage::Shutdown);
        }
        self.client_io.into_iter().for_each(join);
        self.consensus.stop();
        join(self.snapshot_files);
        join(self.disk);
        let _ = self.to_apply.send(::apply::Input::Stop);
        drop(self.to_apply);
        let applier = self.apply.join();
        let database = self.commit.join();
        join(self.watch);
        drop(self.transport);
        if let Some(exporter) = self.reporters.exporter {
            exporter.stop();
        }
        if let Some(access_log) = self.reporters.access_log {
            access_log.stop();
        }
        // This comes last, because it may use all the time that is left.
        if is_intact && let (Ok(applier), Ok(database)) = (applier, database) {
            index_cache::save(self.files, applier, database, stopping_since);
        }
    }
}
