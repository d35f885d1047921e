//! The apply thread: applies committed entries to the state, and passes the results to the other
//! threads.

mod slow_entries;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::Duration;

use apply::{Applier, ApplyQueue, Input, Output};
use mvcc::watch::Response;
use platform::{Clock, OsClock};
use replica::Event;
use replica::lazy::ApplyNotifications;
use rpc::{Inbox, PEER_REACTOR, ReactorMessage, RequestIds, SERVER_REACTOR, SharedTask, Token};
use tokio::sync::mpsc;
use tracing::{info, warn};

use self::slow_entries::Stopwatch;
use super::commit::CommitInput;
use super::publisher::Publisher;
use super::watch::{Notified, Watchers};
use crate::LaunchError;
use crate::peers::{Peers, members, snapshot};
use crate::shared::Shared;
use crate::shared::applied_index::AppliedIndex;
use crate::shared::failpoint::failpoint;
use crate::shared::heal_record::HealRecord;
use crate::shared::inboxes::{deliver, deliver_all};
use crate::shared::internal_request_durations::InternalRequestDurations;
use crate::shared::notices::Notices;
use crate::shared::spawn::start_thread;
use crate::storage::disk_guard::DiskGuard;
use crate::storage::progress_file::SAVE_INTERVAL;

/// How long a removed member keeps running, as in etcd. A removed leader must still tell the other
/// members that its removal is committed; if only one is left, that one can't find out otherwise.
const REMOVAL_DELAY: Duration = Duration::from_secs(1);

/// How soon the thread retries a send to a full queue.
const RETRY_INTERVAL: Duration = Duration::from_millis(1);

/// How often the gauge of open read transactions is set while another thread has one.
const READ_TX_GAUGE_INTERVAL: Duration = Duration::from_secs(1);

/// How often the ages of revisions are saved in one `--auto-free-retention`. A crash loses the time
/// since the last record.
const SAVES_PER_RETENTION: u32 = 64;

/// Where the thread sends its results, besides consensus and the RPC layer.
pub(crate) struct Outputs {
    /// The queue of the commit thread.
    pub(crate) commit: Sender<CommitInput>,
    /// The queue of the thread `scans`.
    pub(crate) peers: Peers,
    pub(crate) disk_guard: DiskGuard,
}

/// Starts the thread, whose queue is `inputs`. It exits on [`Input::Stop`], after it has committed
/// all buffered writes to the backend, and returns the final state.
pub(crate) fn start(
    shared: &Shared<'_>,
    inputs: Receiver<Input>,
    applier: Applier,
    publisher: Publisher,
    outputs: Outputs,
    watchers: Watchers,
) -> Result<JoinHandle<Applier>, LaunchError> {
    let stage = ApplyStage {
        applier,
        entry_queue: ApplyQueue::default(),
        clock: shared.clock,
        warning_duration: shared.config.warning_apply_duration,
        consensus: shared.consensus.clone(),
        consensus_task: shared.consensus_task.clone(),
        shared_applied_index: Arc::clone(&shared.applied),
        // Only the reactor in the ID matters.
        consensus_outbox: ApplyNotifications::new(RequestIds::new(0, SERVER_REACTOR).next_id()),
        outputs,
        watchers,
        inboxes: Arc::clone(&shared.inboxes),
        notices: shared.notices.clone(),
        publisher,
        save_quota_usage_at: Duration::ZERO,
        revision_ages_saved_at: Duration::ZERO,
        self_heal: shared.self_heal.clone(),
        internal_requests: InternalRequestDurations::new(
            &shared.metrics,
            shared.config.request_timeout(),
        ),
    };
    start_thread("apply", move || stage.run(&inputs))
}

/// The applier and its connections to the rest of the member.
struct ApplyStage {
    applier: Applier,
    entry_queue: ApplyQueue,
    clock: OsClock,
    /// An entry that takes longer to apply is logged.
    warning_duration: Duration,
    consensus: mpsc::Sender<Event>,
    consensus_task: SharedTask,
    shared_applied_index: Arc<AppliedIndex>,
    consensus_outbox: ApplyNotifications,
    outputs: Outputs,
    watchers: Watchers,
    inboxes: Arc<[Arc<Inbox>]>,
    notices: Notices,
    publisher: Publisher,
    /// The time after which a tick saves the bytes that count against `written=`.
    save_quota_usage_at: Duration,
    revision_ages_saved_at: Duration,
    self_heal: Option<Arc<HealRecord>>,
    internal_requests: InternalRequestDurations,
}

impl ApplyStage {
    fn run(mut self, inputs: &Receiver<Input>) -> Applier {
        let mut out = Output::default();
        let mut first_input = None;
        loop {
            let queued = std::iter::from_fn(|| inputs.try_recv().ok());
            let batch = first_input.into_iter().chain(queued).take(knobs::APPLY_BATCH_MAX.get());
            let Some(idle_time) = self.run_iteration(batch, &mut out) else { break };
            first_input = match inputs.recv_timeout(idle_time) {
                Ok(input) => Some(input),
                Err(RecvTimeoutError::Timeout) => None,
                Err(RecvTimeoutError::Disconnected) => break,
            };
        }
        self.save_quota_usage(self.clock.monotonic());
        self.save_revision_ages(self.clock.monotonic());
        close(&mut self.applier, inputs, &self.outputs.commit, &self.clock, &mut out);
        info!("applied-index" = self.applier.applied_index(), "stopped applying");
        self.applier
    }

    /// Handles inputs and expired timers. Returns how long the thread may wait for the next input,
    /// or `None` after the last one.
    fn run_iteration(
        &mut self,
        inputs: impl Iterator<Item = Input>,
        out: &mut Output,
    ) -> Option<Duration> {
        let mut is_stopping = false;
        for input in inputs {
            is_stopping |= matches!(input, Input::Stop);
            let is_reconfigured = matches!(input, Input::Reconfigure(_));
            if let Some(input) = self.entry_queue.push(input) {
                self.handle(input, self.clock.monotonic(), out);
            }
            self.apply_admitted(out);
            if is_reconfigured {
                self.outputs.disk_guard.configure(&self.applier);
                self.publisher.publish_space(&self.applier);
            }
        }
        // Replies don't wait for the work of a tick.
        self.dispatch(out);
        let mut now = self.clock.monotonic();
        let mut wakes_at = self.next_wakeup(now);
        if wakes_at <= now {
            let is_space_check_due = self.applier.is_space_check_due(now);
            if is_space_check_due {
                let disk_space = self.outputs.disk_guard.measure(self.applier.wanted_disk_bytes());
                self.handle(Input::Disk(disk_space), self.clock.monotonic(), out);
                now = self.clock.monotonic();
            }
            if !self.applier.is_committing() {
                self.save_progress(now);
            }
            let is_compacting = self.applier.is_busy();
            self.applier.tick(now, out);
            let took = self.clock.monotonic() - now;
            if is_space_check_due {
                self.outputs.disk_guard.set_dispensable(self.applier.is_dispensable());
                // The member may have been promoted.
                self.outputs.disk_guard.configure(&self.applier);
                self.publisher.publish_space(&self.applier);
            }
            self.publisher.on_tick(&self.applier, is_compacting, now, took);
            self.apply_admitted(out);
            self.dispatch(out);
            now = self.clock.monotonic();
            wakes_at = self.next_wakeup(now);
        }
        if is_stopping { None } else { Some(wakes_at.saturating_sub(now)) }
    }

    /// Saves the records that are due. They must not pile up behind a stalled disk, so this is
    /// called only while no commit is in progress, or when one ends. Under load, the next one
    /// starts at once.
    fn save_progress(&mut self, now: Duration) {
        if now >= self.save_quota_usage_at {
            self.save_quota_usage(now);
        }
        if let Some(retention) = self.applier.settings().auto_free_retention
            && now
                >= self.revision_ages_saved_at + SAVE_INTERVAL.max(retention / SAVES_PER_RETENTION)
        {
            self.save_revision_ages(now);
        }
    }

    fn save_revision_ages(&mut self, now: Duration) {
        if let Some(record) = self.applier.save_revision_ages(now) {
            self.revision_ages_saved_at = now;
            let _ = self.outputs.commit.send(CommitInput::RevisionAges(record));
        }
    }

    fn save_quota_usage(&mut self, now: Duration) {
        if let Some(record) = self.applier.save_written(now, self.clock.unix_time()) {
            self.save_quota_usage_at = now + SAVE_INTERVAL;
            let _ = self.outputs.commit.send(CommitInput::QuotaUsage(record));
        }
    }

    /// When the thread must wake up even without an input.
    fn next_wakeup(&self, now: Duration) -> Duration {
        let has_unsent = !self.consensus_outbox.is_empty() || self.watchers.has_unsent();
        let has_readers = self.publisher.metrics.mvcc_db_open_read_transactions.get() > 1;
        let times = [
            self.applier.next_tick(),
            self.publisher.next_warning(&self.applier),
            if has_unsent { Some(now + RETRY_INTERVAL) } else { None },
            if has_readers { Some(now + READ_TX_GAUGE_INTERVAL) } else { None },
        ];
        times.into_iter().flatten().min().unwrap_or(Duration::MAX)
    }

    /// Applies the entries that need not wait any longer.
    fn apply_admitted(&mut self, out: &mut Output) {
        while !self.entry_queue.is_empty() {
            let now = self.clock.monotonic();
            let Some(input) = self.entry_queue.pop(&mut self.applier, now) else { return };
            let was_freeing_space = self.applier.is_making_room();
            self.handle(input, now, out);
            if !was_freeing_space && self.applier.is_making_room() {
                warn!(
                    "the database has reached its quota while catching up; if that can help, it is defragmented before clients are served"
                );
            }
        }
    }

    fn handle(&mut self, input: Input, started_at: Duration, out: &mut Output) {
        match &input {
            Input::Reconfigure(settings) => self.warning_duration = settings.warning_duration,
            Input::Committed(_) => self.save_progress(self.clock.monotonic()),
            _ => {}
        }
        let entry_count =
            if let Input::Entries(entry_count) = &input { entry_count.len() } else { 0 };
        if let Some(record) = &self.self_heal {
            record.history.lock().follow(&input);
        }
        #[cfg(feature = "failpoints")]
        input_failpoints(&input);
        let mut stopwatch = Stopwatch {
            clock: &self.clock,
            state: &self.publisher.state,
            metrics: &self.publisher.metrics,
            warning_duration: self.warning_duration,
            last_applied_at: started_at,
            expensive_requests: Vec::new(),
        };
        let earlier_replies = out.replies.len();
        self.applier.handle_observed(input, started_at, out, &mut |entry, result| {
            stopwatch.on_applied(entry, result);
        });
        stopwatch.attribute_times(&mut out.replies[earlier_replies..]);
        if entry_count > 0 {
            failpoint!(afterWritebackBuf);
            let took = self.clock.monotonic() - started_at;
            self.publisher.on_applied(&self.applier, entry_count, took);
        }
        // The applier freezes a batch only after the previous one was committed, so there is at
        // most one here.
        self.submit_commit(out);
    }

    /// Passes work to the commit thread, in this order: when the file is rewritten, it must have
    /// the records of the batch.
    fn submit_commit(&self, out: &mut Output) {
        commit(&self.outputs.commit, out);
        if let Some(snapshot) = out.install.take() {
            let _ = self.outputs.commit.send(CommitInput::Install(snapshot));
        }
        if std::mem::take(&mut out.defragment) {
            // An automatic defragmentation does not count: all members would report NOT_SERVING at
            // the same time.
            self.publisher
                .state
                .defragmenting
                .store(self.applier.is_defragmenting(), Ordering::Relaxed);
            let _ = self.outputs.commit.send(CommitInput::Defragment);
        }
    }

    /// Passes the output on. Where the order matters, a comment says why.
    fn dispatch(&mut self, out: &mut Output) {
        self.submit_commit(out);
        for apply::Skipped { index, reason } in out.skipped.drain(..) {
            warn!(index, reason, "skipped a committed entry that this release can't read");
        }
        for id in out.refused_learners.drain(..) {
            warn!(
                "learner-id" = cluster::hex(id),
                "max-learners" = self.applier.cluster().max_learners(),
                advice = format!(
                    "nothing is wrong unless the other members list this learner. In that case give this member their --max-learners, remove it with `etcdctl member remove {:x}`, and add it again with an empty data directory",
                    self.applier.cluster().local_id()
                ),
                "skipped the committed addition of a learner, because this member allows no further learner"
            );
        }
        let now = self.clock.monotonic();
        let have_users_changed = out.auth.is_some();
        // Tokens come before the applied index, by which an unknown token counts as invalid.
        self.publisher.publish_users(out);
        self.publisher.publish(&self.applier, now);
        self.publish_commit_lag();
        self.publisher.publish_output(&self.applier, out, now, self.clock.unix_time());
        if have_users_changed {
            self.watchers.on_users_changed();
        }
        if let Some(reader) = out.restored.take() {
            self.replace_reader(&reader);
        }
        self.notify_transport(out);
        let leader_proposals = out.leader_proposals.iter().map(|(_, request)| request);
        let lease_requests = out.lease_requests.iter().flat_map(|requests| {
            requests.revocations.iter().map(|(_, request)| request).chain(&requests.checkpoints)
        });
        for request in out.proposals.iter().chain(leader_proposals).chain(lease_requests) {
            self.internal_requests.on_proposed(request);
        }
        if !out.conf_changes.is_empty() {
            // Sent before the replies: a client that gets the reply to a membership change may
            // request the next change at once, which Raft rejects until it knows that the first one
            // is applied.
            self.notify_consensus(out);
        }
        // Events are sent before replies: a client that gets the reply to its write and then starts
        // a watch must not see that write again.
        let notified = self.watchers.notify(&mut out.events);
        let responses = notified.as_ref().map_or(&[][..], Notified::responses);
        let _inline_run =
            reactor_to_run_inline(&self.inboxes, out, responses).and_then(Inbox::try_inline);
        drop(notified);
        self.deliver_unfinished(out);
        self.deliver_replies(out);
        self.deliver_command_responses(out);
        self.notify_consensus(out);
    }

    fn notify_consensus(&mut self, out: &mut Output) {
        self.consensus_outbox.add(out, self.applier.applied_index());
        let send = |event| {
            let _inline_run = self.consensus_task.try_inline();
            match self.consensus.try_send(event) {
                Err(mpsc::error::TrySendError::Full(event)) => Some(event),
                _ => None,
            }
        };
        self.consensus_outbox.tell(|index| self.shared_applied_index.publish(index), send);
    }

    /// Publishes how far the backend commit lags. The reactors throttle writes while the lag is
    /// large, so they are woken when it has caught up.
    fn publish_commit_lag(&self) {
        let bytes = self.applier.backend().unwritten_bytes();
        let previous = self.publisher.state.set_unwritten_bytes(bytes);
        if bytes < previous && previous > knobs::BACKEND_BATCH_BYTES_MAX.get() {
            self.inboxes.iter().for_each(|inbox| inbox.wake());
        }
    }

    /// The reactors have the ranges read, since only they know whether a client still waits.
    fn deliver_unfinished(&self, out: &mut Output) {
        for reply in out.unfinished.drain(..) {
            let reactor = rpc::reactor_of(reply.id());
            deliver(&self.inboxes, reactor, ReactorMessage::Unfinished(Box::new(reply)));
        }
    }

    /// Passes the new reader on after a snapshot has replaced the state.
    fn replace_reader(&mut self, reader: &mvcc::Reader) {
        for inbox in self.inboxes.iter() {
            inbox.push(ReactorMessage::Restored(reader.clone()));
        }
        self.outputs.peers.requests.replace_reader(reader.clone());
        self.watchers.restore(reader.clone());
        self.publisher.publish_all(&self.applier);
        self.watchers.on_users_changed();
        self.publisher.report_ready(&self.applier);
        members::replace(&self.outputs.peers.transport, self.applier.cluster());
    }

    /// Passes membership changes and snapshots to the transport.
    fn notify_transport(&self, out: &mut Output) {
        let transport = &self.outputs.peers.transport;
        for change in out.membership.drain(..) {
            members::change(transport, self.publisher.state.member_id, &change);
        }
        for (message, view) in out.snapshots.drain(..) {
            snapshot::send(transport, &self.publisher.metrics, message, view);
        }
        if std::mem::take(&mut out.is_removed) {
            let notices = self.notices.clone();
            transport.handle().spawn(async move {
                tokio::time::sleep(REMOVAL_DELAY).await;
                notices.report_removed();
            });
        }
    }

    /// Delivers the results of proposals to the threads that made them.
    fn deliver_replies(&mut self, out: &mut Output) {
        if out.replies.is_empty() {
            return;
        }
        let replies = out.replies.drain(..).filter_map(|reply| {
            match rpc::reactor_of(reply.id) {
                SERVER_REACTOR => self.internal_requests.on_applied(reply.id),
                PEER_REACTOR => {
                    self.outputs.peers.requests.on_reply(reply.id, reply.result.map(drop));
                }
                reactor => return Some((reactor, reply)),
            }
            None
        });
        deliver_all(&self.inboxes, replies, ReactorMessage::Replies);
    }

    /// Delivers the responses to commands, which do not go through the Raft log.
    fn deliver_command_responses(&self, out: &mut Output) {
        for (token, response) in out.answers.drain(..) {
            if matches!(response, apply::Answer::Defragmented(_)) {
                // The next defragmentation may have started already.
                let is_active = self.applier.is_defragmenting();
                self.publisher.state.defragmenting.store(is_active, Ordering::Relaxed);
            }
            match Token(token).reactor() {
                PEER_REACTOR => self.outputs.peers.requests.on_command_response(token, response),
                reactor => deliver(
                    &self.inboxes,
                    reactor,
                    ReactorMessage::Answer { token, answer: response },
                ),
            }
        }
    }
}

/// The reactor that apply runs inline: the first that gets a message, if there are few.
fn reactor_to_run_inline<'a>(
    inboxes: &'a [Arc<Inbox>],
    out: &Output,
    responses: &[Response],
) -> Option<&'a Inbox> {
    if out.replies.len() + responses.len() > knobs::INLINE_MESSAGES_MAX.get() {
        return None;
    }
    let watch_reactors = responses.iter().map(|response| Token(response.stream).reactor());
    let mut reactors =
        out.replies.iter().map(|reply| rpc::reactor_of(reply.id)).chain(watch_reactors);
    reactors.find_map(|reactor| inboxes.get(usize::from(reactor))).map(Arc::as_ref)
}

/// Passes a frozen batch to the commit thread.
fn commit(commit: &Sender<CommitInput>, out: &mut Output) {
    if let Some(batch) = out.commit.take() {
        // etcd adds the applied index here. Our batch has contained it since it was frozen.
        failpoint!(commitBeforePreCommitHook, commitAfterPreCommitHook);
        let _ = commit.send(CommitInput::Commit(batch));
    }
}

/// Commits buffered writes to the backend, so that the next startup need not replay them from the
/// WAL.
fn close(
    applier: &mut Applier,
    inputs: &Receiver<Input>,
    commit_queue: &Sender<CommitInput>,
    clock: &impl Clock,
    out: &mut Output,
) {
    loop {
        // The last commit may have frozen another batch, for an operation that waits for it, like a
        // snapshot.
        out.commit = out.commit.take().or_else(|| applier.close());
        if out.commit.is_none() && !applier.is_committing() {
            return;
        }
        commit(commit_queue, out);
        let committed = inputs.iter().find(|input| matches!(input, Input::Committed(_)));
        let Some(committed) = committed else { return };
        applier.handle(committed, clock.monotonic(), out);
    }
}

/// Evaluates the failpoints before an input is applied.
#[cfg(feature = "failpoints")]
fn input_failpoints(input: &Input) {
    let Input::Entries(entries) = input else { return };
    for entry in entries {
        match entry.entry_type {
            raft::EntryType::Normal => {
                failpoint!(beforeApplyOneEntryNormal);
            }
            _ => {
                failpoint!(beforeApplyOneConfChange);
            }
        }
    }
    failpoint!(beforeWritebackBuf);
}

#[cfg(test)]
mod tests;
