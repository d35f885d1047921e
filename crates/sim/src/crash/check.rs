//! Checks a member that starts again after a power failure.

use std::path::Path;

use platform::MemDisk;
use raft::{Entry, Message, MessageType};
use wal::SnapshotRecord;

use super::history::Target;
use super::scene::{Promise, Scene, TARGET, TestMember};
use crate::observer::{Observer, state_checksums};
use crate::process::{Exit, Identity, Process, Settings};

/// The maximum number of appends that a member may need to catch up with the leader's log.
const APPENDS_MAX: usize = 8;

/// What is known about a history, against which images are checked.
#[derive(Debug)]
pub struct Reference {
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
    /// The leader's Raft log; `None` in a single-member cluster.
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

fn failed(what: &str, err: impl std::fmt::Display) -> String {
    format!("{what}: {err}")
}

impl LeaderLog {
    /// Reads this member's Raft log from its first entry.
    ///
    /// # Errors
    /// If its log can't be read.
    pub fn of(seat: &TestMember) -> Result<Self, String> {
        let replay = wal::open_for_read(&seat.disk, wal_dir(), &SnapshotRecord::default());
        let replay = replay.map_err(|err| failed("the leader's log", err))?;
        let mut entries = replay.entries;
        entries.retain(|entry| entry.index <= replay.hard_state.commit);
        let term = replay.hard_state.term + 1;
        Ok(Self { id: seat.identity.metadata.node_id, term, entries })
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

impl Reference {
    /// Starts the member on a crash image, checks it, and lets it make progress. Returns the final
    /// scene. With `record`, the disk records its state at each operation.
    ///
    /// # Errors
    /// A description of what is wrong.
    pub fn check_image(
        &self,
        disk: &MemDisk,
        promise: &Promise,
        seed: u64,
        record: bool,
    ) -> Result<Scene, String> {
        let known = match self.target {
            // A single member may lose what it had not acknowledged, and write other entries
            // instead.
            Target::Alone => promise.applied,
            Target::Follower | Target::Learner => u64::MAX,
        };
        let observer = self.observer.as_of(known);
        let identity = self.identity.clone();
        let settings = self.settings.clone();
        if record {
            disk.record();
        }
        let mut scene =
            Scene::resumed(identity, disk.clone(), settings, observer, self.recoveries, seed);
        let died = |exit: Exit| format!("the member exits: {exit:?}");
        scene.boot(TARGET).map_err(|exit| format!("the member can't start: {exit:?}"))?;
        let process = scene.seats[TARGET].process.as_deref().expect("started");
        self.expect_intact(process)?;
        let applied = process.applier.applied_index();
        scene.observer.learn(&self.observer, applied);
        if promise.term > 0 {
            expect_kept(disk, promise)?;
        }
        self.check_progress(&mut scene).map_err(died)?;
        if let Some(violation) = scene.observer.violations.first() {
            return Err(violation.clone());
        }
        let process = scene.seats[TARGET].process.as_deref().expect("still runs");
        let applied = process.applier.applied_index();
        let end = self.log.as_ref().map_or(promise.applied, LeaderLog::last);
        if applied < end {
            return Err(format!("entry {end} is lost, the last one is {applied}"));
        }
        self.expect_same_states(&scene.observer, promise.applied, applied)?;
        Ok(scene)
    }

    /// Checks that the database is intact, and holds the state that belongs to its applied index.
    fn expect_intact(&self, process: &Process) -> Result<(), String> {
        let view = process.applier.backend().reader().snapshot();
        if let Some(damage) = bolt::check(&view).first() {
            return Err(failed("the database is damaged", damage));
        }
        if let Some(page) = bolt::misshapen_pages(&view).unwrap_or_default().first() {
            return Err(failed("etcd could panic on the database", page));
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
    fn check_progress(&self, scene: &mut Scene) -> Result<(), Exit> {
        let Some(log) = &self.log else {
            scene.put(10)?;
            return scene.wait();
        };
        for _ in 0..APPENDS_MAX {
            let Some(process) = scene.seats[TARGET].process.as_deref() else { break };
            let id = process.id;
            let applied = process.applier.applied_index();
            if applied >= log.last() {
                break;
            }
            scene.receive(log.append(id, applied.max(process.replica.committed())));
            scene.round()?;
        }
        Ok(())
    }

    /// Checks that unacknowledged entries that survived lead to the same state as before.
    fn expect_same_states(&self, found: &Observer, from: u64, to: u64) -> Result<(), String> {
        for index in from + 1..=to {
            if found.entry(index).is_none() || found.entry(index) != self.observer.entry(index) {
                break;
            }
            if let (Some(before), Some(after)) = (self.observer.state(index), found.state(index))
                && before != after
            {
                return Err(format!("entry {index} produces a different state than before"));
            }
        }
        Ok(())
    }
}

/// Checks that the WAL still has the term, the vote and the entries that were acknowledged.
fn expect_kept(disk: &MemDisk, promise: &Promise) -> Result<(), String> {
    let unreadable = |err| failed("its log", err);
    let snapshots = wal::valid_snapshots(disk, wal_dir()).map_err(unreadable)?;
    let from = snapshots.last().cloned().unwrap_or_default();
    let replay = wal::open_for_read(disk, wal_dir(), &from).map_err(unreadable)?;
    let state = replay.hard_state;
    let last = replay.entries.last().map_or(from.index, |entry| entry.index);
    if state.term < promise.term {
        return Err(format!(
            "the member has forgotten that it was in term {}: {state:?}",
            promise.term
        ));
    }
    if state.term == promise.term && promise.vote != 0 && state.vote != promise.vote {
        return Err(format!("the member has forgotten its vote for {:x}: {state:?}", promise.vote));
    }
    if last < promise.logged {
        return Err(format!("it had entry {}, and now ends at {last}", promise.logged));
    }
    Ok(())
}
