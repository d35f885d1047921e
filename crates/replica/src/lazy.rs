//! Defers non-urgent notifications between threads, because waking a thread costs more than
//! applying a put.
//!
//! A new commit index reaches the disk with the next append, and a new applied index reaches
//! consensus with its next event, unless
//! [`Replica::awaits_applied`](crate::Replica::awaits_applied).

use std::collections::VecDeque;

use datadir::Persist;
use raft::ConfChangeV2;

use crate::{Event, Proposal};

/// A deferred commit index. It does not wake the disk thread, because the WAL would buffer it until
/// the next fsync anyway.
#[derive(Debug, Default)]
pub struct DeferredCommit(Persist);

impl DeferredCommit {
    /// Takes the next [`Effect::Persist`](crate::Effect::Persist), and passes what must go to the
    /// disk now to `write`, in order.
    #[inline]
    pub fn add(&mut self, persist: Persist, mut write: impl FnMut(Persist)) {
        let is_urgent = persist.must_sync || !persist.responses.is_empty();
        if let Some(unmerged) = self.0.merge(persist) {
            self.flush(&mut write);
            self.0 = unmerged;
        }
        if is_urgent {
            self.flush(write);
        }
    }

    /// Passes the deferred state to `write`. Call it before a snapshot is recorded in the WAL, and
    /// at shutdown.
    #[inline]
    pub fn flush(&mut self, write: impl FnOnce(Persist)) {
        if !self.0.is_empty() {
            write(std::mem::take(&mut self.0));
        }
    }
}

/// Pending notifications from apply to consensus. They are coalesced while the consensus queue is
/// full, because blocking there would deadlock if consensus is waiting for apply.
#[derive(Debug, Default)]
pub struct ApplyNotifications {
    /// The ID of the member's own proposals, for which no RPC waits.
    proposal_id: u64,
    /// The applied index last reported to consensus.
    reported_index: u64,
    pending_index: Option<u64>,
    conf_changes: Vec<(u64, ConfChangeV2)>,
    snapshot: Option<raft::Snapshot>,
    /// Requests, which follow the index.
    requests: VecDeque<Event>,
}

impl ApplyNotifications {
    /// Starts with no pending notifications. The member's own proposals get `proposal_id`.
    #[must_use]
    pub fn new(proposal_id: u64) -> Self {
        Self { proposal_id, ..Self::default() }
    }

    /// Whether no notifications are pending.
    #[inline]
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.pending_index.is_none() && self.requests.is_empty()
    }

    /// The applied index last reported to consensus.
    #[must_use]
    pub fn told(&self) -> u64 {
        self.reported_index
    }

    /// Extracts the notifications for consensus from apply's output. `applied` is the applied
    /// index.
    #[inline]
    pub fn add(&mut self, out: &mut apply::Output, applied: u64) {
        if applied != self.reported_index || out.snapshot.is_some() || !out.conf_changes.is_empty()
        {
            self.pending_index = Some(applied);
        }
        self.conf_changes.append(&mut out.conf_changes);
        if out.snapshot.is_some() {
            self.snapshot = out.snapshot.take();
        }
        self.requests.extend(out.awaits_sync.take().map(Event::AwaitsSync));
        for (term, data) in out.leader_proposals.drain(..) {
            self.requests.push_back(Event::ProposeAsLeader { term, data: vec![data] });
        }
        for requests in out.lease_requests.drain(..) {
            self.requests.push_back(Event::LeaseRequests(requests));
        }
        if !out.transferees.is_empty() {
            self.requests.push_back(Event::ShortOfSpace(std::mem::take(&mut out.transferees)));
        }
        if !out.proposals.is_empty() {
            let proposals =
                out.proposals.drain(..).map(|data| Proposal::new(self.proposal_id, data));
            self.requests.push_back(Event::Propose(proposals.collect()));
        }
    }

    /// Passes events to `send` until it returns one because the queue is full. An index without
    /// other updates goes to `publish` first, and becomes an event only if that returns true
    /// because consensus waits for it.
    #[inline]
    pub fn tell(
        &mut self,
        publish: impl FnOnce(u64) -> bool,
        mut send: impl FnMut(Event) -> Option<Event>,
    ) {
        if let Some(index) = self.pending_index {
            let is_index_only = self.conf_changes.is_empty() && self.snapshot.is_none();
            if !is_index_only || publish(index) {
                let conf_changes = std::mem::take(&mut self.conf_changes);
                let event = Event::Applied { index, conf_changes, snapshot: self.snapshot.take() };
                if let Some(Event::Applied { conf_changes, snapshot, .. }) = send(event) {
                    self.conf_changes = conf_changes;
                    self.snapshot = snapshot;
                    return;
                }
            }
            self.pending_index = None;
            self.reported_index = index;
        }
        while let Some(request) = self.requests.pop_front() {
            if let Some(rejected) = send(request) {
                return self.requests.push_front(rejected);
            }
        }
    }
}

/// Adds an applied index that has come without an event to a batch of events, as early as possible.
///
/// It must follow apply's own events, which carry the membership changes. So it must have been read
/// before the batch was taken, and the batch must have emptied the queue. It is left out if one of
/// these events is as new.
#[inline]
pub fn add_applied(batch: &mut VecDeque<Event>, index: u64) {
    let position = match batch.iter().rposition(|event| applied_index(event).is_some()) {
        Some(last) if applied_index(&batch[last]) >= Some(index) => return,
        Some(last) => last + 1,
        None => 0,
    };
    batch.insert(position, Event::Applied { index, conf_changes: Vec::new(), snapshot: None });
}

#[inline]
fn applied_index(event: &Event) -> Option<u64> {
    if let Event::Applied { index, .. } = event { Some(*index) } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_published_index_never_overtakes_an_event_of_apply() {
        let added = |events: &[Option<u64>]| {
            let applied =
                |index| Event::Applied { index, conf_changes: Vec::new(), snapshot: None };
            let mut batch = events.iter().map(|index| index.map_or(Event::Tick, applied)).collect();
            add_applied(&mut batch, 5);
            batch.iter().map(applied_index).collect::<Vec<_>>()
        };
        assert_eq!(added(&[None]), [Some(5), None]);
        assert_eq!(added(&[Some(3), None, Some(4), None]), [Some(3), None, Some(4), Some(5), None]);
        assert_eq!(added(&[Some(4), Some(6)]), [Some(4), Some(6)]);
        assert_eq!(added(&[Some(5)]), [Some(5)]);
    }

    #[test]
    fn an_index_is_not_published_before_a_change_of_members_has_found_space() {
        let mut notifications = ApplyNotifications::new(7);
        let mut out = apply::Output::default();
        out.conf_changes.push((1, ConfChangeV2::default()));
        out.proposals.push("own".into());
        for applied in [1, 2] {
            notifications.add(&mut out, applied);
            notifications.tell(|_| panic!("the change is not in the queue"), Some);
        }
        let mut sent = Vec::new();
        notifications.tell(
            |_| panic!("the change is not in the queue"),
            |event| {
                sent.push(event);
                None
            },
        );
        let [Event::Applied { index: 2, conf_changes, .. }, Event::Propose(proposals)] = &sent[..]
        else {
            panic!("{sent:?}");
        };
        assert_eq!((conf_changes.len(), proposals[0].id), (1, 7));
        notifications.add(&mut out, 3);
        notifications.tell(|index| index != 3, |_| panic!("consensus does not wait"));
        assert!(notifications.is_empty());
        assert_eq!(notifications.told(), 3);
    }

    #[test]
    fn a_commit_index_waits_for_the_next_write_and_is_not_overtaken() {
        let commit = |commit| {
            let hard_state = Some(raft::HardState { commit, ..raft::HardState::default() });
            Persist { hard_state, ..Persist::default() }
        };
        let synced = || Persist { must_sync: true, ..Persist::default() };
        let snapshot = Persist { snapshot: Some(raft::Snapshot::default()), ..synced() };
        let mut unwritten = DeferredCommit::default();
        let mut written = Vec::new();
        for persist in [commit(1), commit(2), synced(), commit(3), snapshot, commit(4)] {
            unwritten
                .add(persist, |write| written.push(write.hard_state.map(|state| state.commit)));
        }
        assert_eq!(written, [Some(2), Some(3), None]);
    }
}
