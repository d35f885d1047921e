//! An application that does its work in small steps, in any order that the documentation allows.

use std::collections::VecDeque;

use fastrand::Rng;
use raft::{
    Bytes, ConfChange, ConfState, Config, ConfigError, Entry, HardState, LOCAL_APPEND_THREAD,
    LOCAL_APPLY_THREAD, MemoryStorage, Message, Peer, Ready, Snapshot, SnapshotMetadata, Storage,
    StorageError,
};

use crate::handle::Handle;
use crate::history::{History, check_read};

/// The context of the changes that all members reject.
pub(crate) const REJECTED: Bytes = Bytes::from_static(b"rejected");

/// Work for the state machine.
enum Task {
    Install(SnapshotMetadata),
    Apply(Entry),
    Respond(Vec<Message>),
}

pub(crate) struct Member {
    config: Config,
    /// Empty unless this member is bootstrapped.
    peers: Vec<Peer>,
    pub(crate) handle: Handle,
    /// Whether it may acknowledge entries before it applies them.
    applies_late: bool,
    pub(crate) is_apply_stalled: bool,
    /// The `Ready` to advance, and whether it is written.
    ready: Option<(Ready, bool)>,
    appends: VecDeque<Message>,
    tasks: VecDeque<Task>,
    /// The index and the configuration of the state machine.
    pub(crate) applied: u64,
    conf_state: ConfState,
    pub(crate) outbox: Vec<Message>,
}

impl Member {
    /// Starts a member whose state machine is at `state`, with a random style of work.
    pub(crate) fn start(
        rng: &mut Rng,
        config: Config,
        peers: Vec<Peer>,
        storage: MemoryStorage,
        state: SnapshotMetadata,
    ) -> Result<Self, ConfigError> {
        let config = Config { async_storage_writes: rng.u32(..3) == 0, ..config };
        Ok(Self {
            handle: Handle::start(rng.bool(), config.clone(), storage, &peers)?,
            applies_late: rng.u32(..3) != 0,
            is_apply_stalled: false,
            config,
            peers,
            ready: None,
            appends: VecDeque::new(),
            tasks: VecDeque::new(),
            applied: state.index,
            conf_state: state.conf_state,
            outbox: Vec::new(),
        })
    }

    /// Restarts from the storage. The state machine is durable or restored from the snapshot.
    pub(crate) fn restart(&mut self, rng: &mut Rng, history: &mut History) {
        let mut storage = self.handle.with_storage(|storage| storage.clone());
        let mut state = storage.snapshot().expect("in memory").metadata;
        let is_durable = rng.bool() || state.index + 1 < storage.first_index();
        let mut applied = state.index * rng.u64(..2);
        if is_durable && self.applied > state.index {
            applied = self.applied;
            state.index = applied;
            state.conf_state = self.conf_state.clone();
        }
        let config = Config { applied, seed: rng.u64(..), ..self.config.clone() };
        let mut start =
            |storage| Self::start(rng, config.clone(), self.peers.clone(), storage, state.clone());
        let result = match start(storage.clone()) {
            Err(ConfigError::ConfStateOutdated { .. }) => {
                history.refused_restarts += 1;
                let conf_state = Some(state.conf_state.clone());
                storage.create_snapshot(applied, conf_state, Bytes::new()).expect("it is applied");
                start(storage)
            }
            result => result,
        };
        *self = result.expect("it starts from what it has stored");
    }

    /// Takes, writes or advances a `Ready`. Returns whether there was such work.
    pub(crate) fn handle_ready(&mut self, history: &mut History) -> bool {
        match self.ready.take() {
            None => return self.take_ready(),
            Some((mut ready, false)) => {
                self.write(ready.snapshot.as_ref(), &ready.entries, ready.hard_state);
                self.outbox.append(&mut ready.messages);
                self.tasks.extend(ready.snapshot.take().map(|s| Task::Install(s.metadata)));
                self.tasks.extend(ready.committed_entries.drain(..).map(Task::Apply));
                self.ready = Some((ready, true));
            }
            Some((ready, true)) => {
                while !self.applies_late && self.handle_task(history) {}
                self.handle.advance(ready);
            }
        }
        true
    }

    fn take_ready(&mut self) -> bool {
        let Some(ready) = self.handle.ready() else { return false };
        ready.read_states.iter().for_each(check_read);
        if !self.config.async_storage_writes {
            self.ready = Some((ready, false));
            return true;
        }
        for message in ready.messages {
            match message.to {
                LOCAL_APPEND_THREAD => self.appends.push_back(message),
                LOCAL_APPLY_THREAD => {
                    let first = self.tasks.len();
                    self.tasks.extend(message.entries.into_iter().map(Task::Apply));
                    let position = if self.applies_late { first } else { self.tasks.len() };
                    self.tasks.insert(position, Task::Respond(message.responses));
                }
                _ => self.outbox.push(message),
            }
        }
        true
    }

    /// Does an asynchronous write, whose snapshot may overtake only acknowledged entries.
    pub(crate) fn handle_append(&mut self, history: &mut History) -> bool {
        let Some(message) = self.appends.pop_front() else { return false };
        let Message { term, vote, commit, .. } = message;
        let hard_state = Some(HardState { term, vote, commit }).filter(|state| !state.is_empty());
        self.write(message.snapshot.as_deref(), &message.entries, hard_state);
        if let Some(snapshot) = message.snapshot {
            assert!(self.applies_late || self.tasks.is_empty(), "a snapshot overtakes entries");
            self.tasks.retain(|task| !matches!(task, Task::Apply(_)));
            self.install(snapshot.metadata, history);
        }
        self.respond(message.responses);
        true
    }

    fn write(&mut self, snapshot: Option<&Snapshot>, entries: &[Entry], state: Option<HardState>) {
        let changes = entries.iter().filter(|entry| entry.entry_type.is_conf_change());
        changes.for_each(|entry| self.check_one_change_at_a_time(entry));
        self.handle.with_storage(|storage| {
            snapshot.inspect(|&snapshot| storage.apply_snapshot(snapshot.clone()).expect("newer"));
            storage.append(entries);
            state.inspect(|&state| storage.set_hard_state(state));
        });
    }

    /// Checks that a leader has appended this change only after it had applied the earlier ones.
    /// Otherwise a partition could split the cluster, which few schedules would show.
    fn check_one_change_at_a_time(&mut self, change: &Entry) {
        let status = self.handle.status();
        let is_own = status.is_leader() && status.basic.hard_state.term == change.term;
        if !is_own || self.config.disable_conf_change_validation {
            return;
        }
        let snapshot = self.handle.with_storage(|storage| storage.snapshot().expect("in memory"));
        let included = snapshot.metadata.index.max(self.peers.len() as u64);
        for task in &self.tasks {
            let Task::Apply(entry) = task else { continue };
            let is_earlier = (included + 1..change.index).contains(&entry.index);
            assert!(!(is_earlier && entry.entry_type.is_conf_change()), "two changes at a time");
        }
    }

    fn respond(&mut self, responses: Vec<Message>) {
        let (own, others): (Vec<_>, _) =
            responses.into_iter().partition(|m| m.to == self.config.id);
        own.into_iter().for_each(|response| self.handle.step_local(response));
        self.outbox.extend(others);
    }

    pub(crate) fn handle_task(&mut self, history: &mut History) -> bool {
        let Some(task) = self.tasks.pop_front() else { return false };
        match task {
            Task::Install(snapshot) => self.install(snapshot, history),
            Task::Apply(entry) => self.apply(&entry, history),
            Task::Respond(responses) => self.respond(responses),
        }
        true
    }

    fn install(&mut self, snapshot: SnapshotMetadata, history: &mut History) {
        history.installed_snapshots += 1;
        self.applied = snapshot.index;
        self.conf_state = snapshot.conf_state;
    }

    fn apply(&mut self, entry: &Entry, history: &mut History) {
        history.record_entry(entry);
        let change = entry.decode_conf_change().expect("well-formed").map(|change| {
            if change.context == REJECTED { ConfChange::default().to_v2() } else { change }
        });
        let conf_state = change.and_then(|change| self.handle.apply_change(&change));
        // A restart may repeat entries that the state machine has already.
        if entry.index <= self.applied {
            return;
        }
        assert_eq!(entry.index, self.applied + 1, "an entry is skipped");
        self.applied = entry.index;
        if let Some(conf_state) = conf_state {
            history.late_changes += usize::from(self.handle.status().basic.applied >= entry.index);
            history.record_conf_state(entry.index, &conf_state);
            self.conf_state = conf_state;
        }
    }

    pub(crate) fn take_snapshot(&mut self) {
        let conf_state = Some(self.conf_state.clone());
        let result = self.handle.with_storage(|storage| {
            storage.create_snapshot(self.applied, conf_state, Bytes::new()).map(drop)
        });
        assert!(matches!(result, Ok(()) | Err(StorageError::SnapOutOfDate)), "{result:?}");
    }

    /// Compacts applied entries, whether or not a snapshot covers them.
    pub(crate) fn compact(&mut self, kept: u64) {
        let index = self.applied.saturating_sub(kept);
        let result = self.handle.with_storage(|storage| storage.compact(index));
        match result {
            Ok(()) | Err(StorageError::Compacted) => {}
            // The state machine may be ahead of the entries that a restart repeats.
            Err(StorageError::NotApplied) if self.config.applied == 0 => {}
            Err(error) => panic!("{error}"),
        }
    }
}
