//! Carries out what the [`Monitor`] decides, on the thread `audit`.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use api::etcdserverpb::alarm_request::AlarmAction;
use audit::replacement::is_replaced;
use audit::{Audit, Healing, Verdict, View};
use cluster::{Cluster, hex};
use datadir::boot::Start;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use heal::{Action, Loss, MemberState, Monitor};
use platform::{Clock, OsClock, OsDisk, Throttle};
use replica::Event;
use tracing::{error, info, warn};

use super::pages::PageChecker;
use crate::LaunchError;
use crate::peers::http_client::PeerHttpClient;
use crate::peers::requests::PeerRequests;
use crate::shared::Shared;
use crate::shared::fatal::fatal;
use crate::shared::heal_record::HealRecord;
use crate::shared::notices::Notices;
use crate::shared::readiness::{Condition, Readiness};

/// The value of [`HealRecord::rejected_peer`] if no message was rejected.
const NO_MEMBER: u64 = 0;
/// The time after which an alarm is logged again.
const LOG_REPEAT_INTERVAL: Duration = Duration::from_secs(60);
const JOURNAL_REVOKE_FAILED: &str = "self-heal: failed to revoke a note in the journal that is no longer safe; free some space on the disk, or repair it";

pub(crate) struct Healer {
    monitor: Monitor<OsDisk>,
    requests: Arc<PeerRequests>,
    record: Arc<HealRecord>,
    peer_client: PeerHttpClient,
    /// `--join-incarnation`, if the member has `--join`.
    join_incarnation: Option<String>,
    /// Whether a peer reported this member as removed, for a reason other than its replacement.
    was_rejected_as_removed: bool,
    /// Whether a journal write failure was the last outcome logged.
    has_journal_failed: bool,
    clock: OsClock,
    words: shell::MemberWords,
    alarm_throttle: Throttle<Instant>,
    notices: Notices,
    readiness: Arc<Readiness>,
    consensus: tokio::sync::mpsc::Sender<Event>,
}

impl Healer {
    pub(crate) fn new(
        shared: &Shared<'_>,
        requests: &Arc<PeerRequests>,
        record: &Arc<HealRecord>,
        start_mode: &Start,
    ) -> Result<Self, LaunchError> {
        let Shared { config, .. } = *shared;
        let files = config.files();
        let monitor = Monitor::new(files.clone(), record.is_dry_run, start_mode);
        let monitor = monitor.map_err(|err| super::disk_error(&files, err))?;
        shared.state.set_self_heal(monitor.status());
        super::metrics::register(&shared.metrics, &shared.state);
        Ok(Self {
            monitor,
            requests: Arc::clone(requests),
            record: Arc::clone(record),
            peer_client: PeerHttpClient::new(&requests.tls, config.timeouts().short_request()),
            join_incarnation: config.extra.join().then(|| config.extra.join_incarnation()),
            was_rejected_as_removed: false,
            has_journal_failed: false,
            words: config.words(),
            clock: shared.clock,
            alarm_throttle: Throttle::new(LOG_REPEAT_INTERVAL),
            notices: shared.notices.clone(),
            readiness: Arc::clone(&shared.readiness),
            consensus: shared.consensus.clone(),
        })
    }

    pub(crate) fn healing(&self, cluster: &Cluster) -> Healing {
        self.monitor.healing(cluster)
    }

    pub(crate) fn page_checker(&self) -> PageChecker {
        let Self { requests, record, peer_client, .. } = self;
        PageChecker {
            requests: Arc::clone(requests),
            record: Arc::clone(record),
            peer_client: peer_client.clone(),
        }
    }

    /// Stops the member as etcd does, unless it was removed by its own replacement. In that case it
    /// is running on data that predates the replacement.
    pub(crate) async fn on_removed(&mut self) {
        let local_cluster = self.requests.state.cluster();
        let peer_client = &self.peer_client;
        // This order ensures that a replacement added between the two responses is not missed.
        let shows_replacement = async |url: &String| {
            let report = peer_client.fetch_report(url).await;
            if report.is_some_and(|report| report.keeps_place_of(&local_cluster)) {
                return true;
            }
            let remote_cluster = peer_client.members(url).await;
            remote_cluster.is_ok_and(|remote| is_replaced(&local_cluster, &remote))
        };
        let peers = local_cluster.members().filter(|member| member.id != local_cluster.local_id());
        let urls = peers.flat_map(|member| &member.peer_urls);
        let mut responses: FuturesUnordered<_> = urls.map(shows_replacement).collect();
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
    pub(crate) fn record_removal(&self) {
        let cluster = self.requests.state.cluster();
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

    /// Takes what other threads have recorded, and does what is due.
    pub(crate) fn poll(&mut self, view: View<'_>) {
        self.monitor.note_repaired(self.record.repaired_pages.swap(0, Ordering::Relaxed));
        let rejected_peer = self.record.rejected_peer.swap(NO_MEMBER, Ordering::Relaxed);
        if rejected_peer != NO_MEMBER && self.monitor.note_rejection(view.uptime) {
            warn!(
                "remote-peer-id" = hex(rejected_peer),
                advice = "one of the two was restored, rolled back or founded again; see what the one without a quorum logs",
                "self-heal: refusing the messages of a member with another history"
            );
            self.requests.audit.send(audit::Event::HistoryRejected);
        }
        self.step(view, |monitor, state| monitor.poll(state).map(Vec::from_iter));
        self.publish_status();
        self.log_journal_state();
        if self.readiness.is_next(Condition::SelfHeal)
            && !self.requests.audit.summary.read().awaits_first_audit
            && self.monitor.may_serve(view.cluster)
        {
            self.readiness.meet(Condition::SelfHeal);
        }
    }

    pub(crate) fn on_audit(&mut self, view: View<'_>, audit: &Audit) {
        self.step(view, |monitor, state| monitor.on_audit(state, audit));
    }

    fn step(
        &mut self,
        view: View<'_>,
        call: impl FnOnce(&mut Monitor<OsDisk>, MemberState<'_>) -> std::io::Result<Vec<Action>>,
    ) {
        let history = &self.record.history.lock().clone();
        let state = MemberState { view, time: self.clock.unix_time(), history };
        let actions = call(&mut self.monitor, state);
        for action in actions.unwrap_or_else(|err| fatal(JOURNAL_REVOKE_FAILED, &err)) {
            self.perform(action);
        }
    }

    /// Publishes the monitor's state to other members and to operators, and logs changes.
    fn publish_status(&mut self) {
        let state = &self.requests.state;
        let old_status = state.self_heal().unwrap_or_default();
        let new_status = self.monitor.status();
        if let Some(verdict) = self.monitor.last_verdict()
            && old_status.last_audit.is_none_or(|last| last.verdict != verdict)
        {
            log_verdict(verdict);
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

    fn perform(&self, action: Action) {
        match action {
            Action::Adopt(history) => self.record.history.lock().adopt(&history),
            // The monitor repeats it.
            Action::Promote(change) => {
                drop(self.consensus.try_send(Event::ProposeConfChange(change)))
            }
            Action::ClearAlarm(id) => {
                info!("member-id" = hex(id), "self-heal: clearing the CORRUPT alarm");
                self.requests.propose_corrupt_alarm(AlarmAction::Deactivate, id);
            }
            Action::Stop(loss, reason) => {
                super::restart(&reason, self.monitor.record_loss(loss, &reason))
            }
        }
    }
}

fn log_verdict(verdict: Verdict) {
    match verdict {
        Verdict::Confirmed => info!("self-heal: a majority confirms this member's data"),
        Verdict::Unknown => {
            info!("self-heal: too few voters have a comparable hash; trying again")
        }
        Verdict::Outvoted => {
            warn!("self-heal: a majority has other data; checking once more")
        }
        Verdict::Corrupted => {
            warn!("self-heal: the database is damaged; checking once more")
        }
        Verdict::Disputed => warn!("self-heal: the hashes differ, and none has a majority"),
        Verdict::Diverged => {
            warn!("self-heal: a majority may have another history; keeping the data")
        }
    }
}
