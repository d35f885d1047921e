//! The thread `audit`, which performs the I/O of the [`Auditor`], and with self-healing that of its
//! monitor. It writes state files, so it cannot share a thread with consensus.

mod log;
mod metrics;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::SyncSender;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use api::etcdserverpb::AlarmType;
use api::etcdserverpb::alarm_request::AlarmAction;
use audit::{Auditor, Effect, Event, Options, Outcome, SelfHeal, Standing, Summary, Task, View};
use cluster::Cluster;
use datadir::DataDir;
use datadir::boot::Start;
use futures_util::future::join_all;
use platform::{OsDisk, Throttle};
use tokio::sync::mpsc::{Sender, UnboundedReceiver};
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tracing::{error, warn};

use crate::LaunchError;
use crate::heal::monitor::Healer;
use crate::heal::pages::PageChecker;
use crate::peers::hash_query::HashQuery;
use crate::peers::hedging::is_connected;
use crate::peers::http_client::PeerHttpClient;
use crate::peers::requests::PeerRequests;
use crate::shared::Shared;
use crate::shared::audit_link::{AuditInput, AuditLink};
use crate::shared::spawn::{join, new_runtime, start_thread};

/// How often self-healing is polled, and how often a member whose audit is due looks for a leader.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The time after which a failure to store the findings is logged again.
const LOG_REPEAT_INTERVAL: Duration = Duration::from_secs(60);

/// The running thread.
#[derive(Debug)]
pub(crate) struct AuditHandle {
    stop: oneshot::Sender<()>,
    thread: JoinHandle<()>,
}

impl AuditHandle {
    pub(crate) fn stop(self) {
        let _ = self.stop.send(());
        join(self.thread);
    }
}

/// An auditor whose thread has not started.
pub(crate) struct Prepared {
    auditor: Auditor<OsDisk>,
    inputs: UnboundedReceiver<AuditInput>,
}

/// Reads and publishes what earlier runs have found. Call it before any other thread starts.
pub(crate) fn prepare(shared: &Shared<'_>, cluster: &Cluster) -> (Prepared, AuditLink) {
    let config = shared.config;
    let gates = &config.feature_gates;
    let interval = Some(config.corrupt_check_time).filter(|time| !time.is_zero());
    let options = Options {
        periodic_check: interval,
        compaction_check: gates.compact_hash_check.then_some(config.compact_hash_check_time),
        self_heal: shared.self_heal.as_ref().map(|record| SelfHeal {
            interval,
            checks_before_serving: gates.initial_corrupt_check && !record.is_dry_run,
            is_dry_run: record.is_dry_run,
        }),
    };
    let (auditor, loaded) = Auditor::new(config.files(), cluster, options);
    let summary = auditor.summary();
    log::start(&options, loaded, &summary, cluster);
    shared.state.set_service(summary.permits.serve);
    if !summary.permits.lead {
        shared.consensus.try_send(replica::Event::MayLead(false)).expect("the queue is empty");
    }
    let (link, inputs) = AuditLink::new(summary);
    (Prepared { auditor, inputs }, link)
}

/// Starts the thread.
pub(crate) fn start(
    shared: &Shared<'_>,
    Prepared { auditor, mut inputs }: Prepared,
    requests: &Arc<PeerRequests>,
    start_mode: &Start,
) -> Result<AuditHandle, LaunchError> {
    metrics::register(&shared.metrics, requests);
    let new_healer = |record| Healer::new(shared, requests, record, start_mode);
    let mut thread = AuditThread {
        auditor,
        healer: shared.self_heal.as_ref().map(new_healer).transpose()?,
        requests: Arc::clone(requests),
        files: shared.config.files(),
        consensus: shared.consensus.clone(),
        apply: shared.apply.clone(),
        started_at: Instant::now(),
        failure_throttle: Throttle::new(LOG_REPEAT_INTERVAL),
    };
    let record = shared.self_heal.clone();
    let (stop, stopped) = oneshot::channel();
    let runtime = new_runtime()?;
    let thread = start_thread("audit", move || {
        let run = async {
            let Some(record) = record else { return thread.run(&mut inputs).await };
            tokio::select! {
                () = thread.run(&mut inputs) => {}
                () = record.removed.notified() => {}
            }
            if let Some(healer) = &mut thread.healer {
                healer.on_removed().await;
            }
        };
        runtime.block_on(async {
            tokio::select! {
                () = run => {}
                _ = stopped => {}
            }
        });
        thread.healer.iter().for_each(Healer::record_removal);
        // The member does not wait for the hash of a large database.
        runtime.shutdown_background();
    })?;
    Ok(AuditHandle { stop, thread })
}

struct AuditThread {
    auditor: Auditor<OsDisk>,
    healer: Option<Healer>,
    requests: Arc<PeerRequests>,
    files: DataDir<OsDisk>,
    consensus: Sender<replica::Event>,
    apply: SyncSender<apply::Input>,
    started_at: Instant,
    failure_throttle: Throttle<Instant>,
}

impl AuditThread {
    async fn run(&mut self, inputs: &mut UnboundedReceiver<AuditInput>) {
        let requests = Arc::clone(&self.requests);
        loop {
            self.with_view(|thread, view| thread.healer.iter_mut().for_each(|it| it.poll(view)));
            let _ = self.handle(Event::Wake).await;
            let idle_time = match self.healer {
                Some(_) => POLL_INTERVAL,
                None => self.auditor.idle_time(self.started_at.elapsed()).max(POLL_INTERVAL),
            };
            let (event, reply) = tokio::select! {
                Some(input) = inputs.recv() => input,
                () = requests.audit.hash_requested.notified() => (Event::HashRequested, None),
                () = sleep(idle_time) => continue,
            };
            let stored = self.handle(event).await;
            // The snapshot's transfer may have ended.
            let _ = reply.map(|reply| reply.send(stored));
        }
    }

    /// Returns whether the findings are stored.
    async fn handle(&mut self, event: Event) -> io::Result<()> {
        let mut effects = Vec::new();
        self.with_view(|thread, view| thread.auditor.handle(event, view, &mut effects));
        for effect in effects {
            if let Some(event) = self.perform(effect) {
                // The queue is closed only when the member stops.
                let _ = self.consensus.send(event).await;
            }
        }
        self.auditor.store().inspect_err(|error| {
            if self.failure_throttle.is_due(Instant::now()) {
                error!(
                    %error,
                    stopped = self.auditor.summary().standing.is_stopped(),
                    advice = "check this member's disk; a restart compares the data again",
                    "failed to record the result of a comparison"
                );
            }
        })
    }

    fn with_view(&mut self, call: impl FnOnce(&mut Self, View<'_>)) {
        let requests = Arc::clone(&self.requests);
        let state = &requests.state;
        let cluster = state.cluster();
        let is_corrupt = |alarm: &&apply::Alarm| alarm.alarm == i32::from(AlarmType::Corrupt);
        let alarms =
            Vec::from_iter(state.alarms.read().iter().filter(is_corrupt).map(|it| it.member_id));
        let connected = state.active_since.read().len();
        let (committed, applied) = state.progress();
        let view = View {
            uptime: self.started_at.elapsed(),
            term: state.term.load(Ordering::Relaxed),
            leader: state.leader.load(Ordering::Relaxed),
            committed,
            applied,
            cluster: &cluster,
            releases: &state.peer_releases().known(),
            connected,
            alarms: &alarms,
            reader: &requests.reader(),
            database_bytes: state.db_size_in_use.load(Ordering::Relaxed).unsigned_abs(),
            healing: self.healer.as_ref().map(|it| it.healing(&cluster)).unwrap_or_default(),
        };
        call(self, view);
    }

    /// Returns what consensus must be told.
    fn perform(&mut self, effect: Effect) -> Option<replica::Event> {
        let failure =
            |to| replica::Event::SnapshotSent { to, status: raft::SnapshotStatus::Failure };
        let requests = Arc::clone(&self.requests);
        match effect {
            Effect::Publish(summary) => return self.publish(summary),
            Effect::Perform(task) => {
                let pages = self.healer.as_ref().map(Healer::page_checker);
                let files = self.files.clone();
                tokio::spawn(async move {
                    let outcome = perform_task(task, &requests, files, pages).await;
                    requests.audit.send(Event::Done(outcome));
                });
            }
            Effect::SendSnapshot(message) => {
                let to = message.to;
                let sent = self.apply.try_send(apply::Input::SendSnapshot(message));
                return sent.is_err().then(|| failure(to));
            }
            Effect::WithholdSnapshot(to) => return Some(failure(to)),
            Effect::RaiseAlarm(ids, purpose, comparison) => {
                log::alarm(requests.state.member_id, &ids, purpose, &comparison);
                for id in ids {
                    requests.propose_corrupt_alarm(AlarmAction::Activate, id);
                }
            }
            Effect::Audited(audit) => self.with_view(|thread, view| {
                thread.healer.iter_mut().for_each(|healer| healer.on_audit(view, &audit));
            }),
            Effect::Notice(notice) => {
                log::notice(&notice, requests.state.member_id, requests.timeout)
            }
        }
        None
    }

    fn publish(&self, summary: Summary) -> Option<replica::Event> {
        let PeerRequests { state, audit, .. } = &*self.requests;
        let previous = std::mem::replace(&mut *audit.summary.write(), summary.clone());
        state.set_service(summary.permits.serve);
        log::changes(&previous, &summary, &state.cluster());
        let may_lead = summary.permits.lead;
        (may_lead != previous.permits.lead).then_some(replica::Event::MayLead(may_lead))
    }
}

/// `pages` is set with self-healing.
async fn perform_task(
    task: Task,
    requests: &PeerRequests,
    files: DataDir<OsDisk>,
    pages: Option<PageChecker>,
) -> Outcome {
    let healing = || pages.as_ref().expect("only self-healing needs this task");
    match task {
        Task::AskStandings => Outcome::Standings(ask_standings(requests).await),
        Task::CheckPages => Outcome::Pages(healing().run().await),
        Task::Report => Outcome::Report(requests.self_heal_report(&healing().record).await),
        Task::Read => {
            // Self-healing also has work to do without a quorum.
            let limit =
                if pages.is_some() { requests.limits.short_request() } else { requests.timeout };
            Outcome::Read(matches!(timeout(limit, requests.linearizable_read()).await, Ok(Ok(()))))
        }
        Task::Compare(plan) => {
            let (local, responses) = HashQuery::new(requests, plan).run().await;
            if let Some(Err(error)) = local.as_ref().filter(|_| plan.is_etcd_check) {
                warn!(error, "failed to check hash KV");
            }
            Outcome::Hashes(local.and_then(Result::ok), responses)
        }
        Task::Search(search) => {
            let reader = requests.reader();
            let (committed, _) = requests.state.progress();
            let flaw = spawn_blocking(move || search.run(&files, &reader, committed)).await;
            Outcome::Searched(flaw.ok().flatten())
        }
    }
}

async fn ask_standings(requests: &PeerRequests) -> BTreeMap<u64, Standing> {
    let PeerRequests { state, tls, limits, .. } = requests;
    let peer_client = &PeerHttpClient::new(tls, limits.short_request());
    let cluster = state.cluster();
    let peers = cluster.members().filter(|member| is_connected(state, member.id));
    let queries = Vec::from_iter(peers.map(|peer| async move {
        Some((peer.id, peer_client.version_of(peer, false).await.ok()?.standing))
    }));
    join_all(queries).await.into_iter().flatten().collect()
}
