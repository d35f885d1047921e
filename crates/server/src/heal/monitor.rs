//! The thread `self-heal`, which runs the [`Monitor`]. The news that the member is ready passes through it on the way to the
//! acceptor, and so do snapshots on their way from consensus to apply.

use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, Sender, SyncSender};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use api::etcdserverpb::AlarmType;
use api::etcdserverpb::alarm_request::AlarmAction;
use cluster::hex;
use platform::OsDisk;
use replica::Event;
use replica::heal::{Action, Facts, Monitor, Verdict};
use tokio::sync::oneshot;
use tracing::{error, info, warn};

use super::audit::Auditor;
use super::survey::Survey;
use crate::StartError;
use crate::fatal::fatal;
use crate::peer_requests::PeerRequests;
use crate::threads::{Shared, join, new_runtime, start_thread};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The time between two routine audits, unless `--corrupt-check-time` sets it.
const AUDIT_INTERVAL: Duration = Duration::from_secs(5 * 60);

/// What other threads tell the monitor. The queue needs no limit: raft has at most one snapshot under way for each member.
#[derive(Debug)]
pub(crate) enum MonitorInput {
    /// Another member needs a snapshot.
    SendSnapshot(raft::Message),
    /// A snapshot has replaced the data.
    Installed,
}

/// The running thread.
#[derive(Debug)]
pub(crate) struct MonitorHandle {
    pub(crate) queue: Sender<MonitorInput>,
    stop: oneshot::Sender<()>,
    thread: JoinHandle<()>,
}

impl MonitorHandle {
    pub(crate) fn stop(self) {
        let _ = self.stop.send(());
        join(self.thread);
    }
}

/// Starts the thread. It passes the news from `published` on to `ready` when clients may be served.
pub(crate) fn start(
    shared: &Shared<'_>,
    requests: &Arc<PeerRequests>,
    published: Receiver<bool>,
    ready: Sender<bool>,
) -> Result<MonitorHandle, StartError> {
    let config = shared.config;
    let files = super::files(config);
    let interval = Some(config.corrupt_check_time).filter(|time| !time.is_zero());
    let monitor = Monitor::new(files.clone(), interval.unwrap_or(AUDIT_INTERVAL));
    let (queue, inputs) = mpsc::channel();
    let thread = MonitorThread {
        monitor: monitor.map_err(|err| super::disk_error(&files, &err))?,
        auditor: Auditor {
            requests: Arc::clone(requests),
            survey: Survey { tls: requests.tls.clone(), timeout: super::short_wait(config) },
        },
        audits_before_serving: config.feature_gates.initial_corrupt_check,
        started: Instant::now(),
        inputs,
        published,
        ready,
        consensus: shared.consensus.clone(),
        apply: shared.apply.clone(),
    };
    let (stop, stopped) = oneshot::channel();
    let runtime = new_runtime()?;
    let thread = start_thread("self-heal", move || {
        runtime.block_on(async {
            tokio::select! {
                () = thread.run() => {}
                _ = stopped => {}
            }
        });
        // The member does not wait for the hash of a large database.
        runtime.shutdown_background();
    })?;
    Ok(MonitorHandle { queue, stop, thread })
}

struct MonitorThread {
    monitor: Monitor<OsDisk>,
    auditor: Auditor,
    /// Whether clients wait for the first audit, which takes the place of etcd's `InitialCorruptCheck`.
    audits_before_serving: bool,
    started: Instant,
    inputs: Receiver<MonitorInput>,
    published: Receiver<bool>,
    ready: Sender<bool>,
    consensus: SyncSender<Event>,
    apply: SyncSender<apply::Input>,
}

impl MonitorThread {
    async fn run(mut self) {
        loop {
            for input in self.inputs.try_iter() {
                match input {
                    MonitorInput::SendSnapshot(message) => self.monitor.hold_snapshot(message),
                    MonitorInput::Installed => self.monitor.audit_soon(),
                }
            }
            let due = self.with_facts(Monitor::poll);
            self.admit_clients();
            match due {
                Ok(Some(Action::Audit(revisions))) => self.audit(&revisions).await,
                Ok(Some(action)) => self.perform(action),
                Ok(None) => tokio::time::sleep(POLL_INTERVAL).await,
                Err(err) => fatal("self-heal: failed to write the journal", &err),
            }
        }
    }

    fn with_facts<T>(&mut self, call: impl FnOnce(&mut Monitor<OsDisk>, Facts<'_>) -> T) -> T {
        let requests = &self.auditor.requests;
        let (cluster, alarms, reader) =
            (&requests.state.cluster(), &self.alarms(), &requests.reader());
        call(&mut self.monitor, Facts { uptime: self.started.elapsed(), cluster, alarms, reader })
    }

    fn alarms(&self) -> Vec<u64> {
        let alarms = self.auditor.requests.state.alarms.read();
        let corrupt = alarms.iter().filter(|alarm| alarm.alarm == i32::from(AlarmType::Corrupt));
        corrupt.map(|alarm| alarm.member_id).collect()
    }

    fn admit_clients(&self) {
        let is_clean =
            matches!(self.monitor.verdict(), Some(Verdict::Confirmed | Verdict::Unknown));
        if (is_clean || !self.audits_before_serving)
            && self.monitor.may_serve(&self.auditor.requests.state.cluster())
            && let Ok(is_ready) = self.published.try_recv()
        {
            let _ = self.ready.send(is_ready);
        }
    }

    async fn audit(&mut self, revisions: &[i64]) {
        // An alarm may end only if no voter differs.
        let audit = self.auditor.audit(revisions, !self.alarms().is_empty()).await;
        for action in self.with_facts(|monitor, facts| monitor.on_audit(facts, audit)) {
            self.perform(action);
        }
    }

    fn perform(&self, action: Action) {
        match action {
            Action::Audit(_) => unreachable!("only a poll asks for an audit"),
            Action::Report(verdict) => report(verdict),
            // The queues are closed only when the member stops.
            Action::Consensus(event) => drop(self.consensus.send(event)),
            Action::SendSnapshot(message) => {
                drop(self.apply.send(apply::Input::SendSnapshot(message)));
            }
            Action::ClearAlarm(id) => {
                info!("member-id" = hex(id), "self-heal: clearing the CORRUPT alarm");
                self.auditor.requests.propose_corrupt_alarm(AlarmAction::Deactivate, id);
            }
            Action::Stop(reason) => super::restart(&reason, self.monitor.mark_lost()),
        }
    }
}

fn report(verdict: Verdict) {
    match verdict {
        Verdict::Confirmed => info!("self-heal: a majority confirms this member's data"),
        Verdict::Unknown => info!("self-heal: too few voters have a comparable hash; trying again"),
        Verdict::Outvoted => warn!("self-heal: a majority has other data; checking once more"),
        Verdict::Disputed => error!(
            advice = "this member sends no snapshots meanwhile. Start all voters. If that does not decide it, find the \
                      damaged member with `etcdctl endpoint hashkv --cluster --rev` and a backup, and restart it with an \
                      empty data directory",
            "self-heal: the hashes differ, and none has a majority"
        ),
    }
}
