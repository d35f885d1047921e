//! What the threads of a member have in common, and how they are started and stopped.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::thread::{self, JoinHandle};

use platform::{OsClock, Resources};
use replica::Event;
use rpc::{CoreMessage, Inbox, Metrics, State};
use tokio::runtime::{self, Runtime};
use transport::Transport;

use crate::access_log::AccessLogWriter;
use crate::applied_index::AppliedIndex;
use crate::certificate_check::CertificateCheck;
use crate::error::StartError;
use crate::heal;
use crate::heal::monitor::MonitorHandle;
use crate::notices::Notices;
use crate::queues::{APPLY_INPUTS_MAX, CONSENSUS_EVENTS_MAX};
use crate::reclaim_thread::Reclaimer;
use crate::trace_export::Exporter;
use crate::{Config, publish};

/// What the start functions of all threads get.
pub(crate) struct Shared<'a> {
    pub(crate) config: &'a Config,
    /// What the host allowed at the start.
    pub(crate) resources: Resources,
    pub(crate) clock: OsClock,
    pub(crate) state: Arc<State>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) notices: Notices,
    pub(crate) reclaimer: Reclaimer,
    /// Set with self-healing, also in a dry run.
    pub(crate) self_heal: Option<Arc<heal::Record>>,
    /// The queue of the consensus thread.
    pub(crate) consensus: SyncSender<Event>,
    /// The queue of the apply thread.
    pub(crate) apply: SyncSender<apply::Input>,
    /// The queues of the front-door threads.
    pub(crate) inboxes: Arc<[Arc<Inbox>]>,
    pub(crate) applied: Arc<AppliedIndex>,
    /// Whether the watch hub has streams. Without them, apply does not wake the watch thread with events.
    pub(crate) is_watched: Arc<AtomicBool>,
    /// Whether the database needs an automatic defragmentation, as of apply's last tick.
    pub(crate) defrag_state: tokio::sync::watch::Sender<apply::DefragState>,
}

impl<'a> Shared<'a> {
    /// Also returns the receiving ends of the queues of the consensus thread and the apply thread. These queues exist
    /// before any thread does, because the other threads send to them.
    pub(crate) fn new(
        config: &'a Config,
        resources: Resources,
        clock: OsClock,
        state: State,
        notices: Notices,
        reclaimer: Reclaimer,
        self_heal: Option<Arc<heal::Record>>,
    ) -> (Self, Receiver<Event>, Receiver<apply::Input>) {
        let (consensus, events) = mpsc::sync_channel(CONSENSUS_EVENTS_MAX);
        let (apply, inputs) = mpsc::sync_channel(APPLY_INPUTS_MAX);
        let cores = 0..config.front_door_threads;
        let shared = Self {
            config,
            resources,
            clock,
            metrics: Arc::new(publish::new_metrics(config, state.member_id)),
            state: Arc::new(state),
            notices,
            reclaimer,
            self_heal,
            consensus,
            apply,
            inboxes: cores.map(|_| Arc::new(Inbox::new())).collect(),
            applied: Arc::default(),
            is_watched: Arc::default(),
            defrag_state: tokio::sync::watch::Sender::default(),
        };
        (shared, events, inputs)
    }
}

/// All threads of a member except the acceptors, with the queues through which they are stopped.
#[derive(Debug)]
pub(crate) struct Threads {
    pub(crate) inboxes: Arc<[Arc<Inbox>]>,
    pub(crate) front_door: Vec<JoinHandle<()>>,
    pub(crate) to_consensus: SyncSender<Event>,
    pub(crate) consensus: JoinHandle<()>,
    pub(crate) disk: JoinHandle<()>,
    pub(crate) to_apply: SyncSender<apply::Input>,
    pub(crate) apply: JoinHandle<()>,
    pub(crate) commit: JoinHandle<()>,
    pub(crate) watch: JoinHandle<()>,
    pub(crate) transport: Arc<Transport>,
    pub(crate) monitor: Option<MonitorHandle>,
    pub(crate) exporter: Option<Exporter>,
    pub(crate) access_log: Option<AccessLogWriter>,
    pub(crate) certificate_check: Option<CertificateCheck>,
}

impl Threads {
    /// Answers open calls, hands leadership over, and writes everything that is in memory to disk.
    pub(crate) fn stop(self) {
        if let Some(check) = self.certificate_check {
            check.stop();
        }
        if let Some(monitor) = self.monitor {
            monitor.stop();
        }
        for inbox in self.inboxes.iter() {
            inbox.push(CoreMessage::Shutdown);
        }
        self.front_door.into_iter().for_each(join);
        let _ = self.to_consensus.send(Event::Stop);
        drop(self.to_consensus);
        [self.consensus, self.disk].into_iter().for_each(join);
        let _ = self.to_apply.send(apply::Input::Stop);
        drop(self.to_apply);
        [self.apply, self.commit, self.watch].into_iter().for_each(join);
        drop(self.transport);
        if let Some(exporter) = self.exporter {
            exporter.stop();
        }
        if let Some(access_log) = self.access_log {
            access_log.stop();
        }
    }
}

/// Starts a thread. An error names the thread.
pub(crate) fn start_thread(
    name: &str,
    run: impl FnOnce() + Send + 'static,
) -> Result<JoinHandle<()>, StartError> {
    thread::Builder::new()
        .name(name.to_owned())
        .spawn(run)
        .map_err(|err| StartError::Listen(format!("cannot start thread {name}: {err}")))
}

/// Creates a runtime for the tasks of one thread.
pub(crate) fn new_runtime() -> Result<Runtime, StartError> {
    let runtime = runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|err| StartError::Listen(format!("cannot start a runtime: {err}")))
}

pub(crate) fn join(thread: JoinHandle<()>) {
    // A panic ends the process before the thread can be joined.
    let _ = thread.join();
}
