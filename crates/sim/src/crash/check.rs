//! Checks a member that starts again after a power failure.

use std::path::Path;

use platform::MemDisk;
use raft::{Entry, Message, MessageType};
use wal::SnapshotRecord;

use super::harness::{Acked, Harness, TARGET, TestMember};
use super::workload::Target;
use crate::observer::{Observer, state_checksums};
use crate::process::{Exit, Identity, Process, Settings};

/// The maximum number of appends that a member may need to catch up with the leader's log.
const APPENDS_MAX: usize = 8;

/// What is known about a workload, against which images are checked.
#[derive(Debug)]
pub struct ExpectedState {
    /// The member whose disk it is.
    pub identity: Identity,
    /// The role of that member.
    pub target: Target,
    /// The settings of the members.
    pub settings: Settings,
    /// The committed entries, and the state after each of them.
    pub observer: Observer,
    /// How often the member has come back from a power failure before.
    pub recoveries: u64,
    /// The leader's Raft log; `None` if the member is alone after the power failure.
    pub log: Option<LeaderLog>,
}

/// The log from which the leader brings the member up to date.
#[derive(Clone, Debug)]
pub struct LeaderLog {
    /// The leader's ID.
    pub id: u64,
    /// The term in which the leader sends the log.
    pub term: u64,
    /// All committed entries.
    pub entries: Vec<Entry>,
}

fn wal_dir() -> &'static Path {
    Path::new("/data/member/wal")
}

impl LeaderLog {
    /// Reads this member's Raft log from its first entry.
    ///
    /// # Errors
    /// If its log can't be read.
    pub fn of(member: &TestMember) -> Result<Self, String> {
        let replay = wal::open_for_read(&member.disk, wal_dir(), &SnapshotRecord::default());
        let replay = replay.map_err(|err| format!("the leader's log: {err}"))?;
        let mut entries = replay.entries;
        entries.retain(|entry| entry.index <= replay.hard_state.commit);
        let term = replay.hard_state.term + 1;
        Ok(Self { id: member.identity.metadata.node_id, term, entries })
    }

    fn last(&self) -> u64 {
        self.entries.last().map_or(0, |entry| entry.index)
    }

    /// An append with all entries after `index`.
    fn append(&self, to: u64, index: u64) -> Message {
        let (before, after) = self.entries.split_at((index as usize).min(self.entries.len()));
        Message {
            msg_type: MessageType::App,
            to,
            from: self.id,
            term: self.term,
            index,
            log_term: before.last().map_or(0, |entry| entry.term),
            entries: after.to_vec(),
            commit: self.last(),
            ..Message::default()
        }
    }
}

impl ExpectedState {
    /// Starts the member on a crash image, checks it, and lets it make progress. Returns the final
    /// harness. With `records_disk_ops`, the disk records its state at each operation.
    ///
    /// # Errors
    /// A description of what is wrong.
    pub fn check_image(
        &self,
        disk: &MemDisk,
        acked: &Acked,
        seed: u64,
        records_disk_ops: bool,
    ) -> Result<Harness, String> {
        let last_known_index = match self.target {
            // A single member may lose what it had not acknowledged, and write other entries
            // instead.
            Target::SingleMember => acked.applied,
            Target::Follower | Target::Learner | Target::Survivor => u64::MAX,
        };
        let observer = self.observer.as_of(last_known_index);
        let identity = self.identity.clone();
        let settings = self.settings.clone();
        if records_disk_ops {
            disk.record();
        }
        let mut harness =
            Harness::resumed(identity, disk.clone(), settings, observer, self.recoveries, seed);
        check_commit_index(disk)?;
        let describe_exit = |exit: Exit| format!("the member exits: {exit:?}");
        harness.boot(TARGET).map_err(|exit| format!("the member can't start: {exit:?}"))?;
        let process = harness.members[TARGET].process.as_deref().expect("started");
        self.check_intact(process)?;
        let applied = process.applier.applied_index();
        harness.observer.merge_from(&self.observer, applied);
        if acked.term > 0 {
            check_wal(disk, acked)?;
        }
        self.check_progress(&mut harness).map_err(describe_exit)?;
        if let Some(violation) = harness.observer.violations.first() {
            return Err(violation.clone());
        }
        let process = harness.members[TARGET].process.as_deref().expect("still runs");
        let applied = process.applier.applied_index();
        let end = self.log.as_ref().map_or(acked.applied, LeaderLog::last);
        if applied < end {
            return Err(format!("entry {end} is lost, the last one is {applied}"));
        }
        self.check_same_states(&harness.observer, acked.applied, applied)?;
        Ok(harness)
    }

    /// Checks that the database is intact, and holds the state that belongs to its applied index.
    fn check_intact(&self, process: &Process) -> Result<(), String> {
        let view = process.applier.backend().reader().snapshot();
        if let Some(corruption) = bolt::check(&view).first() {
            return Err(format!("the database is damaged: {corruption}"));
        }
        if let Some(page) = bolt::malformed_pages(&view).unwrap_or_default().first() {
            return Err(format!("etcd could panic on the database: {page}"));
        }
        let applied = process.applier.applied_index();
        if applied == 0 {
            return Ok(());
        }
        match self.observer.state(applied) {
            None => Err(format!("the database has entry {applied}, which was never applied")),
            Some(state) if state == state_checksums(&process.applier) => Ok(()),
            Some(_) => Err(format!("the database differs from the state after entry {applied}")),
        }
    }

    /// Lets the member serve a put or, if there is a leader, follow it to the end of the log.
    fn check_progress(&self, harness: &mut Harness) -> Result<(), Exit> {
        let Some(log) = &self.log else {
            harness.put(10)?;
            return harness.wait();
        };
        for _ in 0..APPENDS_MAX {
            let Some(process) = harness.members[TARGET].process.as_deref() else { break };
            let id = process.id;
            let applied = process.applier.applied_index();
            if applied >= log.last() {
                break;
            }
            harness.receive(log.append(id, applied.max(process.replica.committed())));
            harness.run_round()?;
        }
        Ok(())
    }

    /// Checks that unacknowledged entries that survived lead to the same state as before.
    fn check_same_states(&self, recovered: &Observer, from: u64, to: u64) -> Result<(), String> {
        for index in from + 1..=to {
            if recovered.entry(index).is_none()
                || recovered.entry(index) != self.observer.entry(index)
            {
                break;
            }
            if let (Some(before), Some(after)) =
                (self.observer.state(index), recovered.state(index))
                && before != after
            {
                return Err(format!("entry {index} produces a different state than before"));
            }
        }
        Ok(())
    }
}

/// Checks that the stored commit index covers all membership changes in the WAL but the last, as
/// etcd takes for granted.
fn check_commit_index(disk: &MemDisk) -> Result<(), String> {
    // A start reports a WAL that is missing or cannot be read.
    let Some(from) = wal::valid_snapshots(disk, wal_dir()).ok().and_then(|mut all| all.pop())
    else {
        return Ok(());
    };
    let Ok((replay, _)) = wal::read_until_damage(disk, wal_dir(), from.index) else {
        return Ok(());
    };
    let uncommitted = replay.entries.iter().filter(|entry| entry.index > replay.hard_state.commit);
    match uncommitted.filter(|entry| entry.entry_type.is_conf_change()).count() {
        0 | 1 => Ok(()),
        count => Err(format!("the WAL has {count} membership changes without their commit index")),
    }
}

/// Checks that the WAL still has the term, the vote and the entries that were acknowledged.
fn check_wal(disk: &MemDisk, acked: &Acked) -> Result<(), String> {
    let unreadable = |err: wal::Error| format!("its log: {err}");
    let snapshots = wal::valid_snapshots(disk, wal_dir()).map_err(unreadable)?;
    let from = snapshots.last().cloned().unwrap_or_default();
    let replay = wal::open_for_read(disk, wal_dir(), &from).map_err(unreadable)?;
    let state = replay.hard_state;
    let last = replay.entries.last().map_or(from.index, |entry| entry.index);
    if state.term < acked.term {
        return Err(format!(
            "the member has forgotten that it was in term {}: {state:?}",
            acked.term
        ));
    }
    if state.term == acked.term && acked.vote != raft::NONE && state.vote != acked.vote {
        return Err(format!("the member has forgotten its vote for {:x}: {state:?}", acked.vote));
    }
    if last < acked.last_acked_index {
        return Err(format!("it had entry {}, and now ends at {last}", acked.last_acked_index));
    }
    Ok(())
}
