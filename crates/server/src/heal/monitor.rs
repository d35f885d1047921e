//! The `self-heal` thread, which runs the [`Monitor`]. It decides when clients may be served, and
//! gates snapshots on their way from consensus to apply.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{self, Receiver, Sender, SyncSender};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use api::etcdserverpb::AlarmType;
use api::etcdserverpb::alarm_request::AlarmAction;
use api::http::PeerEndpoint;
use cluster::hex;
use datadir::boot::Start;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use heal::{
    Action, HashCheck, HashCheckResult, Loss, MemberState, Monitor, MonitorOptions, PeerReport,
};
use platform::{Clock, OsClock, OsDisk, Throttle};
use replica::Event;
use replica::comparison::{Plan, Purpose};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::oneshot;
use tokio::time::timeout;
use tracing::{error, info, warn};

use super::pages::PageChecker;
use super::peer_query::PeerQuerier;
use crate::LaunchError;
use crate::monitors::comparison::{Comparer, Query};
use crate::peers::requests::PeerRequests;
use crate::shared::Shared;
use crate::shared::fatal::fatal;
use crate::shared::heal_record::HealRecord;
use crate::shared::notices::Notices;
use crate::shared::readiness::{Condition, Readiness};
use crate::shared::spawn::{join, new_runtime, start_thread};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The value of [`HealRecord::rejected_peer`] if no message was rejected.
const NO_MEMBER: u64 = 0;
/// The time after which an alarm is logged again.
const LOG_REPEAT_INTERVAL: Duration = Duration::from_secs(60);
const JOURNAL_REVOKE_FAILED: &str = "self-heal: failed to revoke a note in the journal that is no longer safe; free some space on the disk, or repair it";

/// The running thread.
#[derive(Debug)]
pub(crate) struct MonitorHandle {
    /// Takes the snapshots that other members need. It needs no bound: Raft has at most one in
    /// flight per member.
    pub(crate) queue: Sender<raft::Message>,
    stop: oneshot::Sender<()>,
    thread: JoinHandle<()>,
}

impl MonitorHandle {
    pub(crate) fn stop(self) {
        let _ = self.stop.send(());
        join(self.thread);
    }
}

/// Starts the thread.
pub(crate) fn start(
    shared: &Shared<'_>,
    requests: &Arc<PeerRequests>,
    record: &Arc<HealRecord>,
    start_mode: &Start,
) -> Result<MonitorHandle, LaunchError> {
    let config = shared.config;
    let files = config.files();
    let options = MonitorOptions {
        interval: Some(config.corrupt_check_time).filter(|time| !time.is_zero()),
        checks_before_serving: config.feature_gates.initial_corrupt_check && !record.is_dry_run,
        is_dry_run: record.is_dry_run,
    };
    let monitor = Monitor::new(files.clone(), options, start_mode);
    let monitor = monitor.map_err(|err| super::disk_error(&files, err))?;
    shared.state.set_self_heal(monitor.status());
    super::metrics::register(&shared.metrics, &shared.state);
    let (queue, inputs) = mpsc::channel();
    let mut thread = MonitorThread {
        monitor,
        comparer: Comparer::new(requests, files),
        page_checker: PageChecker {
            requests: Arc::clone(requests),
            record: Arc::clone(record),
            querier: PeerQuerier::new(&requests.tls, config.timeouts().short_request()),
        },
        join_incarnation: if shared.extra_settings.join() {
            Some(shared.extra_settings.join_incarnation())
        } else {
            None
        },
        was_rejected_as_removed: false,
        has_journal_failed: false,
        words: config.words(),
        clock: shared.clock,
        started_at: Instant::now(),
        alarm_throttle: Throttle::new(LOG_REPEAT_INTERVAL),
        notices: shared.notices.clone(),
        inputs,
        readiness: Arc::clone(&shared.readiness),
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
        thread.record_removal();
        // The member does not wait for the hash of a large database.
        runtime.shutdown_background();
    })?;
    Ok(MonitorHandle { queue, stop, thread })
}

struct MonitorThread {
    monitor: Monitor<OsDisk>,
    comparer: Comparer,
    page_checker: PageChecker,
    /// `--join-incarnation`, if the member has `--join`.
    join_incarnation: Option<String>,
    /// Whether a peer reported this member as removed, for a reason other than its replacement.
    was_rejected_as_removed: bool,
    /// Whether a journal write failure was the last outcome logged.
    has_journal_failed: bool,
    clock: OsClock,
    started_at: Instant,
    words: shell::MemberWords,
    alarm_throttle: Throttle<Instant>,
    notices: Notices,
    inputs: Receiver<raft::Message>,
    readiness: Arc<Readiness>,
    consensus: tokio::sync::mpsc::Sender<Event>,
    apply: SyncSender<apply::Input>,
}

impl MonitorThread {
    async fn run(&mut self) {
        let record = Arc::clone(&self.page_checker.record);
        tokio::select! {
            () = self.poll_loop() => {}
            () = record.removed.notified() => self.on_removed().await,
        }
    }

    /// Stops the member as etcd does, unless it was removed by its own replacement. In that case it
    /// is running on data that predates the replacement.
    async fn on_removed(&mut self) {
        let local_cluster = self.page_checker.requests.state.cluster();
        let querier = &self.page_checker.querier;
        // This order ensures that a successor added between the two responses is not missed.
        let is_replaced = async |url: &String| {
            let report = querier.fetch_report(url).await;
            if report.is_some_and(|report| report.keeps_place_of(&local_cluster)) {
                return true;
            }
            let remote_cluster = querier.peer_client.members(url).await;
            remote_cluster.is_ok_and(|remote| heal::is_replaced(&local_cluster, &remote))
        };
        let peers = local_cluster.members().filter(|member| member.id != local_cluster.local_id());
        let urls = peers.flat_map(|member| &member.peer_urls);
        let mut responses: FuturesUnordered<_> = urls.map(is_replaced).collect();
        while let Some(is_replaced) = responses.next().await {
            if is_replaced {
                let reason = "the data directory is from before this member's last replacement";
                super::restart(reason, self.monitor.record_loss(Loss::Membership, reason));
            }
        }
        self.was_rejected_as_removed = true;
        self.notices.report_removed();
    }

    /// Records in the journal if a member with `--join` exits because it was removed. It has either
    /// applied its removal, or was rejected first.
    fn record_removal(&self) {
        let cluster = self.page_checker.requests.state.cluster();
        if let Some(incarnation) = &self.join_incarnation
            && (self.was_rejected_as_removed || cluster.is_removed(cluster.local_id()))
            && let Err(err) = self.monitor.record_removal(incarnation)
        {
            error!(
                error = %err,
                advice = "do not start this member again, or it may rejoin the cluster",
                "self-heal: failed to record the member's removal"
            );
        }
    }

    async fn poll_loop(&mut self) {
        loop {
            for message in self.inputs.try_iter() {
                self.monitor.hold_snapshot(message);
            }
            self.comparer.take_news().await;
            self.collect_updates();
            let action_due = self.with_member_state(Monitor::poll);
            self.publish_status();
            self.log_journal_state();
            self.admit_clients();
            match action_due {
                Ok(Some(action)) => self.perform(action),
                Ok(None) => match self.update_demand().then(|| self.comparer.poll()).flatten() {
                    Some(Purpose::Newest) => self.run_hash_check().await,
                    Some(Purpose::Compaction) => self.compare_compaction().await,
                    None => tokio::time::sleep(POLL_INTERVAL).await,
                },
                Err(err) => fatal(JOURNAL_REVOKE_FAILED, &err),
            }
        }
    }

    /// Collects the updates that other threads have recorded.
    fn collect_updates(&mut self) {
        let record = &self.page_checker.record;
        self.monitor.note_repaired(record.repaired_pages.swap(0, Ordering::Relaxed));
        let rejected_peer = record.rejected_peer.swap(NO_MEMBER, Ordering::Relaxed);
        if rejected_peer != NO_MEMBER && self.monitor.note_rejection(self.started_at.elapsed()) {
            warn!(
                "remote-peer-id" = hex(rejected_peer),
                advice = "one of the two was restored, rolled back or founded again; see what the one without a quorum logs",
                "self-heal: refusing the messages of a member with another history"
            );
        }
    }

    fn with_member_state<T>(
        &mut self,
        call: impl FnOnce(&mut Monitor<OsDisk>, MemberState<'_>) -> T,
    ) -> T {
        let requests = &self.page_checker.requests;
        let history = self.page_checker.record.history.lock().clone();
        let releases = requests.state.peer_releases().known();
        let member_state = MemberState {
            releases: &releases,
            uptime: self.started_at.elapsed(),
            time: self.clock.unix_time(),
            cluster: &requests.state.cluster(),
            alarms: &self.corrupt_alarm_members(),
            reader: &requests.reader(),
            history: &history,
        };
        call(&mut self.monitor, member_state)
    }

    /// Publishes the monitor's state to other members and to operators, and logs changes.
    fn publish_status(&mut self) {
        self.page_checker.record.is_verified.store(self.monitor.is_sound(), Ordering::SeqCst);
        let state = &self.page_checker.requests.state;
        let old_status = state.self_heal().unwrap_or_default();
        let new_status = self.monitor.status();
        if let Some(outcome) = self.monitor.last_result()
            && old_status.last_hash_check.is_none_or(|last_check| last_check.result != outcome)
        {
            log_outcome(outcome);
        }
        if old_status.alarm != new_status.alarm {
            self.alarm_throttle.reset();
        }
        if new_status.alarm.is_some() && self.alarm_throttle.is_due(Instant::now()) {
            let alarm = self.monitor.alarm(&self.words);
            error!(alarm, "self-heal: this member needs an operator");
        }
        state.set_self_heal(new_status);
    }

    fn log_journal_state(&mut self) {
        let error = self.monitor.journal_error();
        match error {
            Some(error) if !self.has_journal_failed => warn!(
                %error,
                advice = "free some space on this member's disk, or repair it",
                "self-heal: failed to write the journal; trying again"
            ),
            None if self.has_journal_failed => info!("self-heal: the journal is up to date again"),
            Some(_) | None => {}
        }
        self.has_journal_failed = error.is_some();
    }

    fn corrupt_alarm_members(&self) -> Vec<u64> {
        let alarms = self.page_checker.requests.state.alarms.read();
        let corrupt = alarms.iter().filter(|alarm| alarm.alarm == i32::from(AlarmType::Corrupt));
        corrupt.map(|alarm| alarm.member_id).collect()
    }

    fn admit_clients(&self) {
        if self.readiness.is_next(Condition::SelfHeal)
            && self.monitor.has_passed_first_check()
            && self.monitor.may_serve(&self.page_checker.requests.state.cluster())
        {
            self.readiness.meet(Condition::SelfHeal);
        }
    }

    /// Tells the comparator what the monitor needs. Returns whether the member may compare yet.
    fn update_demand(&mut self) -> bool {
        let cluster = self.page_checker.requests.state.cluster();
        self.monitor.update_demand(&mut self.comparer.comparator, &cluster)
    }

    async fn compare_compaction(&mut self) {
        let comparison = self.comparer.compare(Purpose::Compaction).await;
        if let Some(comparison) = &comparison {
            self.with_member_state(|monitor, state| monitor.on_compaction(state, comparison));
        }
        self.comparer.finish(Purpose::Compaction, comparison.as_ref()).await;
    }

    async fn run_hash_check(&mut self) {
        let mut check = self.collect_findings().await.unwrap_or_default();
        let result =
            self.with_member_state(|monitor, state| monitor.on_hash_check(state, &mut check));
        let actions = result.unwrap_or_else(|err| fatal(JOURNAL_REVOKE_FAILED, &err));
        self.update_demand();
        self.comparer.finish(Purpose::Newest, check.comparison.as_ref()).await;
        actions.into_iter().for_each(|action| self.perform(action));
    }

    /// Checks the pages, and makes the comparison that is due, with the members' reports. Returns
    /// `None` if apply is busy.
    async fn collect_findings(&mut self) -> Option<HashCheck> {
        let damage = self.page_checker.run().await;
        let requests = Arc::clone(&self.page_checker.requests);
        let read = timeout(requests.limits.short_request(), requests.linearizable_read()).await;
        let is_current = matches!(read, Ok(Ok(())));
        let own = requests.self_heal_report(&self.page_checker.record).await?;
        let plan = self.comparer.plan(Purpose::Newest)?;
        let query =
            |plan| Query::new(&requests, plan).with_reports(PeerEndpoint::History, is_current);
        let answers = query(plan).compare(&requests).await;
        let mut check = HashCheck {
            is_current,
            own,
            damage,
            comparison: answers.comparison,
            confirmed_hash: self.comparer.comparator.confirmed_hash(),
            ..HashCheck::default()
        };
        let cluster = requests.state.cluster();
        for (id, (response, report)) in answers.peers {
            match report.map(|json| PeerReport::from_json(&json)) {
                Some(None) => {}
                report => check.add_peer(id, response, report.flatten(), &cluster),
            }
        }
        if let Some(comparison) = &mut check.comparison {
            self.comparer.seek_flaw(comparison).await;
        }
        for revision in self.with_member_state(|_, state| check.earlier_revisions(state)) {
            let answers = query(Plan { revision, ..plan }).compare(&requests).await;
            check.earlier.extend(answers.comparison);
        }
        Some(check)
    }

    fn perform(&self, action: Action) {
        match action {
            Action::Adopt(history) => self.page_checker.record.history.lock().adopt(&history),
            // The queues are closed only when the member stops.
            Action::Consensus(event) => {
                if let Err(TrySendError::Full(event)) = self.consensus.try_send(event) {
                    let consensus = self.consensus.clone();
                    tokio::spawn(async move { drop(consensus.send(event).await) });
                }
            }
            Action::SendSnapshot(message) => {
                drop(self.apply.send(apply::Input::SendSnapshot(message)));
            }
            Action::ClearAlarm(id) => {
                info!("member-id" = hex(id), "self-heal: clearing the CORRUPT alarm");
                self.page_checker.requests.propose_corrupt_alarm(AlarmAction::Deactivate, id);
            }
            Action::Stop(loss, reason) => {
                super::restart(&reason, self.monitor.record_loss(loss, &reason))
            }
        }
    }
}

fn log_outcome(outcome: HashCheckResult) {
    match outcome {
        HashCheckResult::Confirmed => info!("self-heal: a majority confirms this member's data"),
        HashCheckResult::Unknown => {
            info!("self-heal: too few voters have a comparable hash; trying again")
        }
        HashCheckResult::Outvoted => {
            warn!("self-heal: a majority has other data; checking once more")
        }
        HashCheckResult::Corrupted => {
            warn!("self-heal: the database is damaged; checking once more")
        }
        HashCheckResult::Disputed => warn!("self-heal: the hashes differ, and none has a majority"),
        HashCheckResult::Diverged => {
            warn!("self-heal: a majority may have another history; keeping the data")
        }
    }
}
