//! What apply has to tell consensus.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use apply::Output;
use bytes::Bytes;
use raft::ConfChangeV2;
use replica::{Event, Proposal};
use rpc::{RequestIds, SERVER_CORE};
use tokio::sync::mpsc::Sender;
use tokio::sync::mpsc::error::TrySendError;

use crate::shared::applied_index::AppliedIndex;

/// The messages for consensus. They are merged while the queue of consensus is full, because apply must not wait for
/// consensus while consensus waits for apply.
#[derive(Debug)]
pub(super) struct ConsensusOutbox {
    queue: Sender<Event>,
    applied: Arc<AppliedIndex>,
    /// The applied index that consensus was last told.
    told: u64,
    index: Option<u64>,
    conf_changes: Vec<(u64, ConfChangeV2)>,
    snapshot: Option<raft::Snapshot>,
    proposals: Vec<Bytes>,
    /// Requests that only a leader may make.
    leader_events: VecDeque<Event>,
}

impl ConsensusOutbox {
    pub(super) fn new(queue: Sender<Event>, applied: Arc<AppliedIndex>) -> Self {
        Self {
            queue,
            applied,
            told: 0,
            index: None,
            conf_changes: Vec::new(),
            snapshot: None,
            proposals: Vec::new(),
            leader_events: VecDeque::new(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.index.is_none()
            && self.conf_changes.is_empty()
            && self.snapshot.is_none()
            && self.proposals.is_empty()
            && self.leader_events.is_empty()
    }

    /// Takes from the output what is for consensus. `applied` is the applied index.
    pub(super) fn add(&mut self, out: &mut Output, applied: u64) {
        if applied != self.told || out.snapshot.is_some() {
            self.index = Some(applied);
        }
        self.conf_changes.append(&mut out.conf_changes);
        if out.snapshot.is_some() {
            self.snapshot = out.snapshot.take();
        }
        self.proposals.append(&mut out.proposals);
        for (term, data) in out.leader_proposals.drain(..) {
            self.leader_events.push_back(Event::ProposeAsLeader { term, data: vec![data] });
        }
        self.leader_events.extend(out.lease_requests.drain(..).map(Event::LeaseRequests));
    }

    /// Sends as much as the queue takes.
    pub(super) fn send(&mut self) {
        let is_index_alone = self.conf_changes.is_empty() && self.snapshot.is_none();
        if let Some(index) =
            self.index.take_if(|index| is_index_alone && !self.applied.publish(*index))
        {
            self.told = index;
        }
        if let Some(index) = self.index.take() {
            let event = Event::Applied {
                index,
                conf_changes: std::mem::take(&mut self.conf_changes),
                snapshot: self.snapshot.take(),
            };
            if let Err(TrySendError::Full(Event::Applied { index, conf_changes, snapshot })) =
                self.queue.try_send(event)
            {
                self.index = Some(index);
                self.conf_changes = conf_changes;
                self.snapshot = snapshot;
                return;
            }
            self.told = index;
        }
        while let Some(event) = self.leader_events.pop_front() {
            if let Err(TrySendError::Full(event)) = self.queue.try_send(event) {
                return self.leader_events.push_front(event);
            }
        }
        if self.proposals.is_empty() {
            return;
        }
        // Only the core in the id matters, because no call waits for these proposals.
        let id = RequestIds::new(0, SERVER_CORE, Duration::ZERO).next_id();
        let proposals =
            self.proposals.iter().map(|data| Proposal { id, data: data.clone() }).collect();
        if !matches!(self.queue.try_send(Event::Propose(proposals)), Err(TrySendError::Full(_))) {
            self.proposals.clear();
        }
    }
}
