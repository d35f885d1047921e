//! Consensus: passes events to the replica, and the replica's effects to the other threads.
//!
//! It is a task on the thread `peers`, so a peer's message wakes no other thread. The disk, apply,
//! the timer and a reactor with few requests run it inline when they have an event for it
//! ([`SharedTask`]). It must therefore never block.

mod apply_outbox;
mod heartbeats;
mod link_prober;
mod log_reader;
mod observer;
mod timer;
mod witnesses;

use std::collections::VecDeque;
use std::future::poll_fn;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Sender};
use std::task::Poll;
use std::time::Duration;

use gotext::std_duration;
use heal::Loss;
use metrics::Metrics;
use parking_lot::Mutex;
use platform::Clock;
use replica::lazy::{self, DeferredCommit};
use replica::{DiskInput, Effect, Event, LeaseResponse, Promoter, Replica, TermStart};
use rpc::{Inbox, LeaderAnswer, PEER_REACTOR, ReactorMessage, SharedTask, State, Token};
use tokio::runtime::Handle;
use tracing::{debug, error, info, warn};

use self::apply_outbox::ApplyOutbox;
use self::link_prober::LinkProber;
use self::log_reader::LogReader;
use self::observer::Observer;
use self::timer::Timer;
use self::witnesses::Witnesses;
use crate::LaunchError;
use crate::heal::CorruptionExit;
use crate::peers::Peers;
use crate::shared::Shared;
use crate::shared::applied_index::AppliedIndex;
use crate::shared::failpoint::failpoint_async;
use crate::shared::heal_record::HealRecord;
use crate::shared::inboxes::{deliver, deliver_all};

/// How long after startup a peer connection can still fast-forward the election ticks, as in etcd.
const TICK_ADVANCE_TIMEOUT: Duration = Duration::from_secs(5);

/// The retry interval when the apply queue is full.
const APPLY_RETRY_INTERVAL: Duration = Duration::from_millis(1);

/// A handle that stops consensus.
#[derive(Debug)]
pub(crate) struct ConsensusHandle {
    runtime: Handle,
    events: tokio::sync::mpsc::Sender<Event>,
    /// Closed when the task has ended. The lock is never taken: it only lets threads share a
    /// [`crate::Member`].
    task_exit: Mutex<mpsc::Receiver<()>>,
    awaits_transfer: Arc<AtomicBool>,
}

impl ConsensusHandle {
    /// Makes a member without a leader campaign now, unless other events are queued. The request
    /// is a tick, since ordinary ticks do not pass through the queue.
    pub(crate) fn skip_election_timeout(&self) {
        let _ = self.events.try_send(Event::Tick);
    }

    /// Makes [`Self::stop`] return without waiting for another member to take over.
    pub(crate) fn skip_leader_transfer(&self) {
        self.awaits_transfer.store(false, Ordering::Relaxed);
    }

    /// Transfers leadership, if another member can lead, which may take one election timeout.
    /// Returns when consensus has ended.
    pub(crate) fn stop(self) {
        let Self { runtime, events, task_exit, .. } = self;
        // The caller may be a task of another runtime, in which a blocking send on a tokio channel
        // panics.
        runtime.spawn(async move { drop(events.send(Event::Stop).await) });
        let _ = task_exit.into_inner().recv();
    }
}

/// Starts the task. `events` is its queue, `disk` that of the disk thread, which writes to
/// `wal_dir`, and `snapshots` that of the thread that saves their files.
pub(crate) fn start(
    shared: &Shared<'_>,
    events: tokio::sync::mpsc::Receiver<Event>,
    replica: Replica,
    disk: Sender<DiskInput>,
    snapshots: Sender<raft::Snapshot>,
    wal_dir: PathBuf,
    peers: &Peers,
) -> Result<ConsensusHandle, LaunchError> {
    let heal_record = shared.self_heal.clone().map(|record| (record, replica.term_start()));
    let awaits_transfer = Arc::new(AtomicBool::new(true));
    let consensus = Consensus {
        replica,
        clock: shared.clock,
        tick: Duration::from_millis(shared.config.heartbeat_ms),
        events,
        timer: Timer::start(shared.consensus_task.clone(), shared.clock)?,
        outgoing_messages: Vec::new(),
        applied: Arc::clone(&shared.applied),
        disk,
        snapshots,
        log_reader: LogReader { wal_dir, consensus: shared.consensus.clone() },
        link_prober: LinkProber::new(shared.consensus.clone(), &shared.metrics),
        witnesses: Witnesses::new(shared, peers),
        pending_appends: DeferredCommit::default(),
        apply: ApplyOutbox::new(shared.apply.clone()),
        inboxes: Arc::clone(&shared.inboxes),
        peers: peers.clone(),
        heal_record,
        on_corruption: CorruptionExit::new(shared.config),
        promoter: if shared.config.feature_gates.auto_promote_learners {
            Some(Promoter::default())
        } else {
            None
        },
        election_ticks: shared.config.election_ticks() as u32,
        should_advance_ticks: shared.config.initial_election_tick_advance,
        awaits_transfer: Arc::clone(&awaits_transfer),
        state: Arc::clone(&shared.state),
        metrics: Arc::clone(&shared.metrics),
    };
    let (is_running, task_exit) = mpsc::channel();
    let runtime = peers.transport.handle().clone();
    runtime.spawn(SharedTask::run(shared.consensus_task.clone(), async move {
        consensus.run().await;
        drop(is_running);
    }));
    Ok(ConsensusHandle {
        runtime,
        events: shared.consensus.clone(),
        task_exit: Mutex::new(task_exit),
        awaits_transfer,
    })
}

struct Consensus<C> {
    replica: Replica,
    clock: C,
    tick: Duration,
    events: tokio::sync::mpsc::Receiver<Event>,
    timer: Timer,
    /// Consecutive outgoing messages, which are batched into one write per stream.
    outgoing_messages: Vec<raft::Message>,
    applied: Arc<AppliedIndex>,
    disk: Sender<DiskInput>,
    snapshots: Sender<raft::Snapshot>,
    log_reader: LogReader,
    link_prober: LinkProber,
    witnesses: Witnesses,
    pending_appends: DeferredCommit,
    apply: ApplyOutbox,
    inboxes: Arc<[Arc<Inbox>]>,
    peers: Peers,
    /// With self-healing, its record and the term start that it was last given.
    heal_record: Option<(Arc<HealRecord>, TermStart)>,
    on_corruption: CorruptionExit,
    /// Set if learners are promoted automatically.
    promoter: Option<Promoter>,
    /// The number of ticks in an election timeout.
    election_ticks: u32,
    /// Whether to fast-forward the initial election ticks once peers are connected.
    should_advance_ticks: bool,
    /// Whether a leader that stops waits for its transferee.
    awaits_transfer: Arc<AtomicBool>,
    state: Arc<State>,
    metrics: Arc<Metrics>,
}

impl<C: Clock> Consensus<C> {
    async fn run(mut self) {
        let mut effects = Vec::new();
        let state = Arc::clone(&self.state);
        let metrics = Arc::clone(&self.metrics);
        let mut observer = Observer::new(self.tick, state, metrics);
        let first_tick = self.clock.monotonic() + self.tick;
        let advance_until = first_tick + TICK_ADVANCE_TIMEOUT;
        let mut next_tick = Some(first_tick);
        let mut stop_at = None;
        self.replica.flush(&mut effects);
        self.dispatch(&mut effects, &mut observer).await;
        let mut batch = VecDeque::new();
        loop {
            self.set_timer(next_tick);
            self.receive(&mut batch).await;
            let had_events = !batch.is_empty();
            // Only before the first event is the published leader certain to be current.
            if matches!(batch.front(), Some(Event::Tick)) && !self.state.has_leader() {
                self.skip_election_timeout(&mut effects);
            }
            for event in batch.drain(..) {
                if matches!(event, Event::Stop) {
                    stop_at = Some(self.stop_deadline());
                }
                if matches!(event, Event::Lease { token, .. } if Token(token).reactor() == PEER_REACTOR)
                {
                    self.peers.requests.on_lease_request_dequeued();
                }
                observer.on_event(&event, &self.replica, self.clock.monotonic());
                #[cfg(feature = "failpoints")]
                if matches!(event, Event::Persisted(_)) {
                    failpoint_async!(raftAfterSave);
                }
                self.replica.handle(event, &mut effects);
            }
            let now = self.clock.monotonic();
            let tick_at = *next_tick.get_or_insert(now + self.tick);
            if now >= tick_at {
                // Ticks that were missed while the process was suspended are not made up for: the
                // leader could not be heard in that time, so it must not count against the leader.
                next_tick = Some((tick_at + self.tick).max(now));
                let size = self.state.db_size.load(Ordering::Relaxed).cast_unsigned();
                self.replica.handle(Event::DatabaseSize(size), &mut effects);
                self.replica.handle(Event::Tick, &mut effects);
                self.publish_stall();
                self.publish_connections();
                self.link_prober.publish(&self.replica);
                observer.on_tick(&self.replica);
                self.promote_learner();
                if self.should_advance_ticks && now < advance_until {
                    self.advance_ticks(&mut effects);
                }
            }
            self.replica.check_pace(now, &mut effects);
            self.replica.flush(&mut effects);
            self.replica.keep_leases(now, &mut effects);
            self.state.set_users_changed_at(self.replica.users_changed_at());
            self.dispatch(&mut effects, &mut observer).await;
            // Ticking stops only after a tick that follows the last event, because ticks publish
            // the connection state.
            if now >= tick_at && !had_events && !self.replica.needs_ticks() {
                next_tick = None;
            }
            if stop_at.is_some_and(|at| now >= at || !self.replica.is_handing_over()) {
                return self.flush_pending_appends();
            }
        }
    }

    /// Sets the timer to the earliest deadline.
    fn set_timer(&mut self, next_tick: Option<Duration>) {
        self.apply.retry();
        let retry_at = if self.apply.is_empty() {
            None
        } else {
            Some(self.clock.monotonic() + APPLY_RETRY_INTERVAL)
        };
        let deadlines = [next_tick, self.replica.pace_due(), self.replica.leases_due(), retry_at];
        if let Some(deadline) = deadlines.into_iter().flatten().min() {
            self.timer.set(deadline);
        }
    }

    /// Ends the iteration, waits for events and takes a batch of them, together with the applied
    /// index if that has come without an event.
    async fn receive(&mut self, batch: &mut VecDeque<Event>) {
        let last_applied = self.replica.applied();
        let mut has_work = self.applied.set_awaited(self.replica.awaits_applied(), last_applied);
        let mut has_yielded = false;
        poll_fn(|cx| {
            if !has_work && let Poll::Ready(event) = self.events.poll_recv(cx) {
                batch.extend(event);
                has_work = true;
            }
            has_work |= self.timer.take_expired(self.clock.monotonic());
            // One poll is one iteration, so a thread that runs consensus inline is soon free again,
            // and the sockets are served however busy consensus is.
            let is_next_iteration = std::mem::replace(&mut has_yielded, true);
            if has_work && is_next_iteration {
                return Poll::Ready(());
            }
            if has_work {
                cx.waker().wake_by_ref();
            }
            Poll::Pending
        })
        .await;
        // Read before the queue is drained, so that the batch has the membership changes up to this
        // index.
        let index = self.applied.get();
        batch.extend(
            std::iter::from_fn(|| self.events.try_recv().ok())
                .take(knobs::CONSENSUS_BATCH_MAX.get()),
        );
        // Events may be left in the queue after a full batch. The index then waits for the next
        // one.
        if index > last_applied && batch.len() < knobs::CONSENSUS_BATCH_MAX.get() {
            lazy::add_applied(batch, index);
        }
    }

    /// Fast-forwards the initial election ticks. A restarted member need not wait for a whole
    /// election timeout, only long enough to hear from a leader.
    fn advance_ticks(&mut self, effects: &mut Vec<Effect>) {
        if self.peers.transport.active_peers() < 2 {
            return;
        }
        self.should_advance_ticks = false;
        let ticks = self.election_ticks.saturating_sub(2);
        info!(
            "local-member-id" = format!("{:x}", self.state.member_id),
            "forward-ticks" = ticks,
            "forward-duration" = std_duration(self.tick * ticks),
            "election-ticks" = self.election_ticks,
            "election-timeout" = std_duration(self.tick * self.election_ticks),
            "active-remote-members" = self.peers.transport.active_peers(),
            "initialized peer connections; fast-forwarding election ticks"
        );
        for _ in 0..ticks {
            self.replica.handle(Event::Tick, effects);
        }
    }

    /// Adds ticks to a queued one, so that the randomised election timeout expires once. It is less
    /// than twice the configured one. A leader must not get them, or it would miss its quorum.
    #[cold]
    fn skip_election_timeout(&mut self, effects: &mut Vec<Effect>) {
        for _ in 2..2 * self.election_ticks {
            self.replica.handle(Event::Tick, effects);
        }
    }

    /// Until when a leader that stops now waits for its transferee.
    fn stop_deadline(&self) -> Duration {
        let awaits_transfer = self.awaits_transfer.load(Ordering::Relaxed);
        self.clock.monotonic() + self.tick * if awaits_transfer { self.election_ticks } else { 0 }
    }

    /// Promotes a learner that has caught up, in the same way as on a client's request.
    fn promote_learner(&mut self) {
        let Some(promoter) = &mut self.promoter else { return };
        let requests = &self.peers.requests;
        let may_vote = |id| {
            requests.is_ordinary(id) && !requests.audit.summary.read().dissenters.contains(&id)
        };
        let Some(id) = promoter.tick(&self.replica, &self.state.cluster(), may_vote) else {
            return;
        };
        let requests = Arc::clone(&self.peers.requests);
        self.peers.transport.handle().spawn(async move {
            let learner = cluster::hex(id);
            match requests.promote(id).await {
                Ok(_) => info!(learner, "promoted a learner that has caught up"),
                Err(error) => info!(learner, %error, "could not promote a learner yet"),
            }
        });
    }

    /// Publishes whether the member has stalled, and logs a change.
    fn publish_stall(&self) {
        self.state.set_stalling(self.replica.is_stalling());
        let is_stalled = self.replica.is_stalled();
        if is_stalled == self.state.is_stalled() {
            return;
        }
        self.state.set_stalled(is_stalled);
        if is_stalled {
            warn!(
                "this member has been unable to store or apply entries for the request timeout; \
                 it rejects requests that require a leader, and sends no watch progress, until it \
                 applies again; check whether its disk is full or hangs"
            );
        } else {
            info!("this member applies entries again");
        }
    }

    /// Publishes since when each of the other members has been connected.
    fn publish_connections(&self) {
        let cluster = self.state.cluster();
        let active_since = cluster
            .members()
            .filter_map(|member| Some((member.id, self.peers.transport.active_since(member.id)?)))
            .collect();
        if *self.state.active_since.read() != active_since {
            *self.state.active_since.write() = active_since;
            self.state.peer_releases().notify();
        }
    }

    async fn dispatch(&mut self, effects: &mut Vec<Effect>, observer: &mut Observer) {
        #[cfg(feature = "failpoints")]
        self.send_failpoints(effects).await;
        if let Some((record, last_term_start)) = &mut self.heal_record
            && *last_term_start != self.replica.term_start()
        {
            *last_term_start = self.replica.term_start();
            record.history.lock().set_term_start(*last_term_start);
        }
        // This comes first, so that no client sees an entry applied before it is committed.
        let committed = self.replica.committed();
        self.state.committed.store(committed, Ordering::Relaxed);
        self.metrics.server_proposals_committed_total.set(committed as i64);
        let now = self.clock.monotonic();
        for effect in effects.drain(..) {
            observer.on_effect(&effect, now);
            if !matches!(effect, Effect::Send(_)) {
                self.send_messages();
            }
            self.perform(effect).await;
        }
        self.send_messages();
        failpoint_async!(raftBeforeAdvance);
    }

    /// Evaluates the failpoints before sending. A leader sends in parallel with its WAL write, and
    /// a follower after it.
    #[cfg(feature = "failpoints")]
    async fn send_failpoints(&mut self, effects: &[Effect]) {
        let has = |predicate: fn(&Effect) -> bool| effects.iter().any(predicate);
        if self.state.is_leader() {
            if has(|effect| matches!(effect, Effect::Send(_) | Effect::Persist(_))) {
                failpoint_async!(raftBeforeLeaderSend);
            }
        } else if has(|effect| matches!(effect, Effect::Send(_))) {
            failpoint_async!(raftBeforeFollowerSend);
        }
    }

    #[cfg_attr(
        not(feature = "failpoints"),
        expect(clippy::unused_async, reason = "only a failpoint waits")
    )]
    async fn perform(&mut self, effect: Effect) {
        match effect {
            // The receiving threads exit only after this one. A closed queue means that one of them
            // has failed, and has logged why.
            Effect::Persist(persist) => {
                // In etcd, consensus itself waits for the disk, so a sleep at this point must delay
                // consensus.
                failpoint_async!(raftBeforeSave);
                self.pending_appends
                    .add(persist, |batch| drop(self.disk.send(DiskInput::Persist(batch))));
            }
            Effect::ReadLog { follower, lookup } => self.log_reader.read(follower, lookup),
            Effect::SaveSnapshot(snapshot) => {
                self.flush_pending_appends();
                drop(self.snapshots.send(snapshot));
            }
            Effect::Retain(retention) => drop(self.disk.send(DiskInput::Retain(retention))),
            Effect::Apply(entries) => self.apply.send(apply::Input::Entries(entries)),
            Effect::Synced(index) => self.apply.send(apply::Input::Synced(index)),
            Effect::WalStalled => self.apply.send(apply::Input::WalStalled),
            Effect::Send(message) => self.outgoing_messages.push(message),
            Effect::Probe(to) => self.link_prober.probe(&self.peers.transport, to),
            Effect::ResumeAppends(from) => self.peers.transport.resume_appends(from),
            Effect::DiscardAppends(from) => self.peers.transport.discard_appends(from),
            Effect::SendSnapshot(message) => {
                self.peers.requests.audit.send(audit::Event::SnapshotWanted(message));
            }
            Effect::Install(snapshot) => {
                // `Publisher::publish_all` sets this to 0 again when it publishes the state of the
                // snapshot.
                self.metrics.server_snapshot_apply_in_progress_total.set(1);
                self.apply.send(apply::Input::Install(snapshot));
            }
            Effect::Fatal(err) => self.on_corruption.exit_with(
                Loss::Entries,
                "this member cannot continue safely",
                &err,
            ),
            Effect::QueryMembers { peer, urls } => {
                self.witnesses.query(&self.peers.transport, peer, urls);
            }
            Effect::IdentityLost { witness, urls } => {
                self.witnesses.exit(&self.peers.transport, witness, urls, &self.on_corruption);
            }
            Effect::ReadReady(ids) => {
                for id in ids {
                    match Token(id).reactor() {
                        PEER_REACTOR => self.peers.requests.on_read_ready(id),
                        reactor => {
                            self.deliver(reactor, ReactorMessage::ReadReady { id, result: Ok(()) })
                        }
                    }
                }
            }
            Effect::LeaseAnswers(responses) => {
                for (token, response) in responses {
                    self.deliver_lease_response(token, response);
                }
            }
            Effect::LeasesDue(due) => self.apply.send(apply::Input::LeasesDue(due)),
            Effect::Refused(ids, rejection) => {
                for id in ids {
                    match rpc::reactor_of(id) {
                        PEER_REACTOR => self.peers.requests.on_reply(id, Err(rejection)),
                        reactor => {
                            self.deliver(reactor, ReactorMessage::Refused(vec![id], rejection))
                        }
                    }
                }
            }
            // The member's own requests have no inbox. Their proposers retry them anyway.
            Effect::Lost(ids) => {
                let by_reactor = ids.into_iter().map(|id| (rpc::reactor_of(id), id));
                deliver_all(&self.inboxes, by_reactor, ReactorMessage::Lost);
            }
            Effect::InDoubt(ids) => {
                let by_reactor = ids.into_iter().map(|id| (rpc::reactor_of(id), id));
                deliver_all(&self.inboxes, by_reactor, ReactorMessage::InDoubt);
            }
            Effect::LeaderChanged { term, leader, is_leader } => {
                self.on_leader_changed(term, leader, is_leader);
                self.apply.send(apply::Input::LeaderChanged { term, leader });
            }
            Effect::ReadDelayed(_) => {}
            Effect::Log(lines) => lines.into_iter().for_each(log_line),
        }
    }

    fn send_messages(&mut self) {
        if !self.outgoing_messages.is_empty() {
            self.peers.transport.send(self.outgoing_messages.drain(..));
        }
    }

    fn flush_pending_appends(&mut self) {
        self.pending_appends.flush(|batch| drop(self.disk.send(DiskInput::Persist(batch))));
    }

    fn deliver(&self, reactor: u8, message: ReactorMessage) {
        deliver(&self.inboxes, reactor, message);
    }

    /// A reactor queries only the order of leases. All other requests come through the task that
    /// finds the leader.
    fn deliver_lease_response(&self, token: u64, response: LeaseResponse) {
        match response {
            LeaseResponse::Sorted(ids) => {
                let result = Ok(LeaderAnswer::Leases(ids));
                self.deliver(Token(token).reactor(), ReactorMessage::Leader { token, result });
            }
            response => self.peers.requests.on_lease_response(token, response),
        }
    }

    fn on_leader_changed(&self, term: u64, leader: u64, is_leader: bool) {
        let previous_leader = self.state.leader.swap(leader, Ordering::Relaxed);
        self.state.term.store(term, Ordering::Relaxed);
        self.metrics.server_has_leader.set(i64::from(leader != 0));
        self.metrics.server_is_leader.set(i64::from(is_leader));
        if leader != 0 && leader != previous_leader {
            self.metrics.server_leader_changes_seen_total.inc();
        }
    }
}

fn log_line(line: raft::LogLine) {
    let text = line.text;
    match line.level {
        raft::Level::Debug => debug!("{text}"),
        raft::Level::Info => info!("{text}"),
        raft::Level::Warning => warn!("{text}"),
        raft::Level::Error => error!("{text}"),
    }
}
