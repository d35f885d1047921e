//! A log and a state machine in memory for openraft. Its tasks share both, hence the locks.

use std::collections::VecDeque;
use std::io::Result;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use futures_util::{Stream, TryStreamExt};
use libraries::commits::StateMachine;
use openraft::storage::{EntryResponder, IOFlushed, RaftLogStorage, RaftStateMachine};
use openraft::type_config::alias::{
    EntryOf, LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf, VoteOf,
};
use openraft::{EntryPayload, LogState, RaftLogReader, RaftSnapshotBuilder, StoredMembership};
use parking_lot::Mutex;

use crate::Types;

type Entry = EntryOf<Types>;
type LogId = LogIdOf<Types>;
type Snapshot = SnapshotOf<Types, StateMachine>;

#[derive(Clone, Default)]
pub(crate) struct Log(Arc<Mutex<LogContent>>);

#[derive(Default)]
struct LogContent {
    vote: Option<VoteOf<Types>>,
    last_purged: Option<LogId>,
    entries: VecDeque<Entry>,
}

impl LogContent {
    /// Returns how many of the entries are before `index`.
    fn count_before(&self, index: u64) -> usize {
        let first = self.entries.front().map_or(0, |entry| entry.log_id.index);
        self.entries.len().min(index.saturating_sub(first) as usize)
    }
}

impl RaftLogReader<Types> for Log {
    async fn try_get_log_entries<R: RangeBounds<u64>>(&mut self, range: R) -> Result<Vec<Entry>> {
        let log = self.0.lock();
        let start = match range.start_bound() {
            Bound::Included(&index) => log.count_before(index),
            Bound::Excluded(&index) => log.count_before(index + 1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(&index) => log.count_before(index + 1),
            Bound::Excluded(&index) => log.count_before(index),
            Bound::Unbounded => log.entries.len(),
        };
        Ok(log.entries.range(start..end).cloned().collect())
    }

    async fn read_vote(&mut self) -> Result<Option<VoteOf<Types>>> {
        Ok(self.0.lock().vote)
    }
}

impl RaftLogStorage<Types> for Log {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Types>> {
        let log = self.0.lock();
        let last_log_id = log.entries.back().map(|entry| entry.log_id).or(log.last_purged);
        Ok(LogState { last_purged_log_id: log.last_purged, last_log_id })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<Types>) -> Result<()> {
        self.0.lock().vote = Some(*vote);
        Ok(())
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> Result<()>
    where
        I: IntoIterator<Item = Entry>,
    {
        self.0.lock().entries.extend(entries);
        callback.io_completed(Ok(()));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> Result<()> {
        let mut log = self.0.lock();
        let count = last.map_or(0, |last| log.count_before(last.index + 1));
        log.entries.truncate(count);
        Ok(())
    }

    async fn purge(&mut self, last: LogId) -> Result<()> {
        let mut log = self.0.lock();
        let count = log.count_before(last.index + 1);
        log.entries.drain(..count);
        log.last_purged = Some(last);
        Ok(())
    }
}

#[derive(Clone, Default)]
pub(crate) struct Machine(Arc<Mutex<MachineContent>>);

#[derive(Default)]
struct MachineContent {
    state: StateMachine,
    applied: SnapshotMetaOf<Types>,
    snapshot: Option<Snapshot>,
}

impl Machine {
    pub(crate) fn state(&self) -> StateMachine {
        self.0.lock().state
    }
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotData = StateMachine;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembershipOf<Types>)> {
        let applied = self.0.lock().applied.clone();
        Ok((applied.last_log_id, applied.last_membership))
    }

    async fn apply<S>(&mut self, mut entries: S) -> Result<()>
    where
        S: Stream<Item = Result<EntryResponder<Types>>> + Unpin,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            let mut machine = self.0.lock();
            let log_id = Some(entry.log_id);
            machine.applied.last_log_id = log_id;
            match entry.payload {
                EntryPayload::Blank => {}
                EntryPayload::Normal(proposal) => machine.state.apply(&proposal.0),
                EntryPayload::Membership(members) => {
                    machine.applied.last_membership = StoredMembership::new(log_id, members);
                }
            }
            if let Some(responder) = responder {
                responder.send(());
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMetaOf<Types>,
        state: StateMachine,
    ) -> Result<()> {
        let snapshot = Some(Snapshot { meta: meta.clone(), snapshot: state });
        *self.0.lock() = MachineContent { state, applied: meta.clone(), snapshot };
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>> {
        Ok(self.0.lock().snapshot.clone())
    }
}

impl RaftSnapshotBuilder<Types> for Machine {
    type SnapshotData = StateMachine;

    async fn build_snapshot(&mut self) -> Result<Snapshot> {
        let mut machine = self.0.lock();
        let snapshot = Snapshot { meta: machine.applied.clone(), snapshot: machine.state };
        machine.snapshot = Some(snapshot.clone());
        Ok(snapshot)
    }
}
