//! Logging and metrics for consensus: messages, heartbeats, leader changes and slow reads.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster::hex;
use gotext::std_duration;
use metrics::Metrics;
use raft::{Message, MessageType};
use replica::{Effect, Event, ReadDelay, Replica};
use rpc::State;
use tracing::{debug, info, warn};

use super::heartbeats::Heartbeats;

/// A transfer of leadership that is in progress.
struct LeaderTransfer {
    from: u64,
    to: u64,
    started_at: Duration,
}

/// Sees every event and every effect before it is handled.
pub(super) struct Observer {
    tick: Duration,
    state: Arc<State>,
    metrics: Arc<Metrics>,
    heartbeats: Heartbeats,
    transfer: Option<LeaderTransfer>,
}

impl Observer {
    pub(super) fn new(tick: Duration, state: Arc<State>, metrics: Arc<Metrics>) -> Self {
        Self { tick, state, metrics, heartbeats: Heartbeats::new(tick), transfer: None }
    }

    pub(super) fn on_event(&mut self, event: &Event, replica: &Replica, now: Duration) {
        match event {
            Event::Peer(message) => log_message("received Raft message", message),
            Event::TransferLeader(target) => self.log_transfer(*target, now),
            Event::Stop => match replica.transferee() {
                Some(transferee) => self.log_transfer(transferee, now),
                None => self.log_skipped_transfer(),
            },
            _ => {}
        }
    }

    pub(super) fn on_tick(&self, replica: &Replica) {
        for budget in replica.memory_budgets() {
            self.metrics.byte_budget(budget.name).set(budget.used, budget.limit);
        }
    }

    pub(super) fn on_effect(&mut self, effect: &Effect, now: Duration) {
        match effect {
            Effect::Send(message) => {
                log_message("sending Raft message", message);
                if message.msg_type == MessageType::Heartbeat {
                    self.on_heartbeat(message.to, now);
                }
            }
            Effect::Install(snapshot) => info!(
                "current-applied-index" = self.state.applied.load(Ordering::Relaxed),
                "incoming-leader-snapshot-index" = snapshot.metadata.index,
                "incoming-leader-snapshot-term" = snapshot.metadata.term,
                "applying snapshot"
            ),
            Effect::SaveSnapshot(snapshot) => info!(
                "local-member-id" = hex(self.state.member_id),
                "local-member-applied-index" = self.state.applied.load(Ordering::Relaxed),
                "local-member-snapshot-index" = snapshot.metadata.index,
                "triggering snapshot"
            ),
            Effect::LeaderChanged { term, leader, .. } => {
                self.on_leader_changed(*term, *leader, now)
            }
            Effect::Lost(ids) => info!(
                "local-member-id" = hex(self.state.member_id),
                proposals = ids.len(),
                "the previous leader has lost proposals; sending again those whose clients still wait"
            ),
            Effect::InDoubt(ids) => info!(
                "local-member-id" = hex(self.state.member_id),
                proposals = ids.len(),
                "proposals have not come back from the leader; other writes no longer wait for them"
            ),
            Effect::ReadDelayed(delay) => self.on_read_delayed(*delay),
            _ => {}
        }
    }

    fn on_heartbeat(&mut self, follower: u64, now: Duration) {
        let Some(exceeded) = self.heartbeats.on_sent(follower, now) else { return };
        self.metrics.server_heartbeat_send_failures_total.inc();
        warn!(
            to = hex(follower),
            "heartbeat-interval" = std_duration(self.tick),
            "expected-duration" = std_duration(self.heartbeats.expected_duration()),
            "exceeded-duration" = std_duration(exceeded),
            "leader failed to send out heartbeat on time; took too long, leader is overloaded likely from slow disk"
        );
    }

    fn on_leader_changed(&mut self, term: u64, leader: u64, now: Duration) {
        self.heartbeats.clear();
        let local_id = self.state.member_id;
        let previous_leader = self.state.leader.load(Ordering::Relaxed);
        match (previous_leader, leader) {
            _ if previous_leader == leader => {}
            (_, 0) => {
                info!("raft.node: {local_id:x} lost leader {previous_leader:x} at term {term}")
            }
            (0, _) => info!("raft.node: {local_id:x} elected leader {leader:x} at term {term}"),
            _ => info!(
                "raft.node: {local_id:x} changed leader from {previous_leader:x} to {leader:x} at term {term}"
            ),
        }
        if let Some(finished) = self.transfer.take_if(|transfer| transfer.to == leader) {
            info!(
                "local-member-id" = hex(local_id),
                "old-leader-member-id" = hex(finished.from),
                "new-leader-member-id" = hex(leader),
                took = std_duration(now.saturating_sub(finished.started_at)),
                "leadership transfer finished"
            );
        }
    }

    fn log_skipped_transfer(&self) {
        let id = self.state.member_id;
        let leader = self.state.leader.load(Ordering::Relaxed);
        let message = if id == leader {
            "skipped leadership transfer for single voting member cluster"
        } else {
            "skipped leadership transfer; local server is not leader"
        };
        info!("local-member-id" = hex(id), "current-leader-member-id" = hex(leader), "{message}");
    }

    fn log_transfer(&mut self, target: u64, now: Duration) {
        let leader = self.state.leader.load(Ordering::Relaxed);
        self.transfer = Some(LeaderTransfer { from: leader, to: target, started_at: now });
        info!(
            "local-member-id" = hex(self.state.member_id),
            "current-leader-member-id" = hex(leader),
            "transferee-member-id" = hex(target),
            "leadership transfer starting"
        );
    }

    fn on_read_delayed(&self, delay: ReadDelay) {
        match delay {
            ReadDelay::Retried { request, ticks } => warn!(
                "sent-request-id" = request,
                "retry-timeout" = std_duration(self.tick * ticks),
                "waiting for ReadIndex response took too long, retrying"
            ),
            ReadDelay::TimedOut { ticks } => {
                self.metrics.server_slow_read_indexes_total.inc();
                warn!(
                    timeout = std_duration(self.tick * ticks),
                    "timed out waiting for read index response (local node might have slow network)"
                );
            }
            ReadDelay::LeaderChanged => self.metrics.server_read_indexes_failed_total.inc(),
        }
    }
}

/// Logs a message. Heartbeats are left out, because there are many and they say less than other
/// messages.
fn log_message(description: &'static str, message: &Message) {
    if matches!(message.msg_type, MessageType::Heartbeat | MessageType::HeartbeatResp) {
        return;
    }
    debug!(
        "message-type" = message.msg_type.name(),
        from = hex(message.from),
        to = hex(message.to),
        term = message.term,
        "log-term" = message.log_term,
        index = message.index,
        entries = message.entries.len(),
        commit = message.commit,
        reject = message.reject,
        "{description}"
    );
}
