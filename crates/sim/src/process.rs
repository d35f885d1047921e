//! The process of one member. Each thread of the real server is a stage here, which runs when it is
//! called.

mod append_streams;
mod apply_stage;
mod boot;
mod consensus_stage;
mod disk_stages;
mod index_cache;
mod invariants;
mod keep_alives;
mod like_etcd;
mod space;

use std::any::Any;
use std::collections::{BTreeMap, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::time::Duration;

use apply::{Answer, Applier, DefragSlots, Input, Reply};
use backend::Committer;
use bytes::Bytes;
use mvcc::Reader;
use mvcc::watch::{Command, Hub, Response};
use platform::MemDisk;
use raft::Message;
use replica::lazy::{ApplyNotifications, DeferredCommit};
use replica::{DiskInput, DiskWriter, Event, LeaseResponse, Replica};

use self::append_streams::AppendStream;
pub(crate) use self::boot::files_on;
pub use self::boot::{Identity, Settings};
use self::space::{BlockedWrite, DiskGuard, GuardedDisk};
use crate::observer::Observer;

/// A part of the member that has its own thread in production.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// `replica::Replica`.
    Consensus,
    /// `replica::DiskWriter`.
    Disk,
    /// `apply::Applier`.
    Apply,
    /// `backend::Committer`.
    Commit,
    /// `mvcc::watch::Hub`.
    Watch,
    /// `apply::UnfinishedReply`.
    Scans,
}

/// All stages.
pub const STAGES: [Stage; 6] =
    [Stage::Consensus, Stage::Disk, Stage::Apply, Stage::Commit, Stage::Watch, Stage::Scans];

/// Output of a member for the world outside.
#[derive(Debug)]
pub enum Output {
    /// A message to another member.
    Send(Message),
    /// A message with the database of a snapshot.
    SendSnapshot(Message, Bytes),
    /// An event for its auditor.
    Audit(audit::Event),
    /// An MTU probe of the link to the member with this ID.
    Probe(u64),
    /// A request for the member list of the member with this ID.
    QueryMembers(u64),
    /// The response to a proposal.
    Reply(Reply),
    /// A proposal that was rejected.
    Rejected(u64, api::Error),
    /// A proposal that a former leader has lost.
    Lost(u64),
    /// A proposal that will most likely get no response.
    InDoubt(u64),
    /// The ID of a read that may now be served.
    ReadReady(u64),
    /// The response to a command.
    CommandResponse(u64, Answer),
    /// The response to a lease request.
    LeaseResponse(u64, LeaseResponse),
    /// A response for a watcher.
    WatchResponse(Response),
    /// The member was removed, and stops soon.
    Removed,
}

/// Why a process exited.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Exit {
    /// Its disk failed, or what was on it could not be used.
    Disk(String),
    /// It was removed from the cluster.
    Removed,
    /// Raft has reported that it can't go on.
    Fatal(String),
    /// Another member has seen its ID run with data that is gone.
    IdentityLost,
    /// Its code has panicked.
    Panic(String),
    /// It does not start on these files, although they are intact.
    Refused(String),
    /// It does not start with these flags.
    Rejected(String),
}

/// The message of a panic.
pub(crate) fn panic_text(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or_default().to_owned()
}

/// Runs code of a member. A panic ends only the process of that member.
pub(crate) fn catch_panic<T>(work: impl FnOnce() -> Result<T, Exit>) -> Result<T, Exit> {
    let result = catch_unwind(AssertUnwindSafe(work));
    result.unwrap_or_else(|panic| Err(Exit::Panic(panic_text(&*panic))))
}

/// A term of Raft, and the member that leads in it; 0 for none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Leadership {
    /// The term.
    pub term: u64,
    /// The ID of the leader.
    pub leader: u64,
}

#[derive(Debug)]
enum CommitInput {
    Commit(backend::Batch),
    Defragment,
    Install(raft::Snapshot),
}

#[derive(Debug)]
enum WatchInput {
    Events(Vec<std::sync::Arc<mvcc::EventBatch>>),
    Command(Command),
    Restored(Reader),
}

/// The length of the apply stage's queue.
#[derive(Clone, Copy, Debug)]
pub struct ApplyBacklog {
    /// The queued inputs.
    pub inputs: usize,
    /// The Raft entries in those inputs.
    pub entries: usize,
}

/// A running member.
#[derive(Debug)]
pub struct Process {
    /// Its ID.
    pub id: u64,
    /// The store, from which the RPC layer reads.
    pub reader: Reader,
    /// The permissions, which the RPC layer checks.
    pub auth: auth::Reader,
    /// What the consensus stage has reported last.
    pub leadership: Leadership,
    /// The etcd incompatibilities found in the files at startup. [`Process::begin`] reports them.
    pub(crate) findings: Vec<datadir::invariants::Finding>,
    checked_records: invariants::CheckedRecords,
    /// Whether it has started from the index cache.
    has_used_index_cache: bool,
    /// The consensus stage.
    pub replica: Replica,
    /// The apply stage, which has the member's state.
    pub applier: Applier,
    /// Whether the consensus stage is going to be woken for a check of its pace.
    pub is_slow_leader_check_scheduled: bool,
    /// With self-healing: the terms that it has applied.
    pub history: Option<audit::History>,
    /// The data with which its log begins.
    pub origin: Option<datadir::origin::Origin>,
    log: DiskWriter<GuardedDisk, MemDisk>,
    wal_dir: PathBuf,
    stale_labels: like_etcd::StaleLabels,
    pub(crate) disk: MemDisk,
    committer: Committer<GuardedDisk>,
    disk_guard: DiskGuard,
    blocked_writes: Vec<BlockedWrite>,
    /// Whether its disk shows no free space.
    reports_disk_full: bool,
    defrag_slots: DefragSlots,
    has_defrag_slot: bool,
    /// The watchers.
    pub hub: Hub,
    settings: Settings,
    keep_alives: keep_alives::KeepAlives,
    append_streams: BTreeMap<u64, AppendStream>,
    events: VecDeque<Event>,
    disk_queue: VecDeque<DiskInput>,
    /// The local snapshots whose files are yet to be saved. Later appends overtake them.
    unsaved_snapshots: VecDeque<raft::Snapshot>,
    /// Reads of the WAL, with the follower's ID. The server has another thread for them.
    log_reads: Vec<(u64, wal::Lookup)>,
    inputs: VecDeque<Input>,
    intake: apply::ApplyQueue,
    commit_inputs: VecDeque<CommitInput>,
    watch: VecDeque<WatchInput>,
    unreported_results: ApplyNotifications,
    /// The applied index that the apply stage has published without an event, as in the server's
    /// `AppliedIndex`.
    published_index: u64,
    /// Whether the consensus stage wants to be woken for the next one.
    awaits_applied: bool,
    unpersisted_entries: DeferredCommit,
    deferred_scans: VecDeque<apply::UnfinishedReply>,
}

fn disk_error(err: impl std::fmt::Display) -> Exit {
    Exit::Disk(err.to_string())
}

impl Process {
    /// Whether a stage has inputs to handle.
    #[must_use]
    pub fn has_work(&self, stage: Stage) -> bool {
        match stage {
            Stage::Consensus => {
                !self.events.is_empty()
                    || (self.awaits_applied && self.published_index > self.replica.applied())
            }
            Stage::Scans => !self.deferred_scans.is_empty(),
            Stage::Disk => {
                (self.disk_queue.len() + self.unsaved_snapshots.len() + self.log_reads.len() > 0)
                    && !self.is_waiting(stage)
            }
            Stage::Apply => !self.inputs.is_empty(),
            Stage::Commit => !self.commit_inputs.is_empty() && !self.is_waiting(stage),
            Stage::Watch => !self.watch.is_empty() || self.hub.has_work(),
        }
    }

    /// The work that waits for the apply stage.
    #[must_use]
    pub fn apply_backlog(&self) -> ApplyBacklog {
        let entries = |input: &Input| if let Input::Entries(list) = input { list.len() } else { 0 };
        ApplyBacklog { inputs: self.inputs.len(), entries: self.inputs.iter().map(entries).sum() }
    }

    /// How many inputs wait for the disk stage.
    #[must_use]
    pub fn disk_inputs(&self) -> usize {
        self.disk_queue.len()
    }

    /// Queues an event for the consensus stage.
    pub fn send(&mut self, event: Event) {
        self.events.push_back(event);
    }

    /// Queues a command for the apply stage.
    pub fn command(&mut self, token: u64, command: apply::Command) {
        self.inputs.push_back(Input::Command { token, command });
    }

    /// Has the apply stage send a snapshot.
    pub fn send_snapshot(&mut self, message: Message) {
        self.stale_labels.remember(&message);
        self.inputs.push_back(Input::SendSnapshot(message));
    }

    /// Queues a command for the hub of watchers.
    pub fn watch(&mut self, command: Command) {
        self.watch.push_back(WatchInput::Command(command));
    }

    /// Runs a stage, which handles up to `batch` of its inputs. `now` is the time on the member's
    /// own clock.
    ///
    /// # Errors
    /// If the process exits.
    pub fn run(
        &mut self,
        stage: Stage,
        batch: usize,
        now: Duration,
        out: &mut Vec<Output>,
        observer: &mut Observer,
    ) -> Result<(), Exit> {
        match stage {
            Stage::Consensus => self.run_consensus(batch, now, out, observer),
            Stage::Disk | Stage::Commit => self.run_writer(stage, batch, now, observer),
            Stage::Apply => self.run_apply(batch, now, out, observer),
            Stage::Scans => {
                let Some(unfinished) = self.deferred_scans.pop_front() else { return Ok(()) };
                observer.counts.add("deferred scan");
                out.push(Output::Reply(unfinished.finish(&|| false)));
                Ok(())
            }
            Stage::Watch => {
                self.run_watch(batch, now, out);
                Ok(())
            }
        }
    }

    /// Whether all entries that Raft knows to be committed are applied, and the consensus stage
    /// knows it.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        let index = self.applier.applied_index();
        self.replica.committed() == index
            && self.unreported_results.told() == index
            && self.unreported_results.is_empty()
            && self.events.is_empty()
    }

    /// Describes how Raft's configuration differs from the list of members. It must not when the
    /// member is settled.
    #[must_use]
    pub fn conf_state_mismatch(&self) -> Option<String> {
        let listed = self.applier.cluster().conf_state();
        let (voters, learners) = self.replica.configuration();
        let is_same = (&listed.voters, &listed.learners) == (&voters, &learners);
        let id = self.id;
        if is_same {
            return None;
        }
        Some(format!("{id:x} lists {listed:x?}, but votes {voters:x?} {learners:x?}"))
    }

    /// Queues a tick for the consensus stage, unless that needs none. It also serves as the lease
    /// timer.
    pub fn tick(&mut self, now: Duration) {
        self.tick_append_streams();
        let are_leases_due = self.replica.leases_due().is_some_and(|due| due <= now);
        if self.replica.needs_ticks() || are_leases_due || !self.events.is_empty() {
            self.events.push_back(Event::Tick);
        }
    }

    /// Lets the hub of watchers handle its timers.
    pub fn watch_tick(&mut self, now: Duration, out: &mut Vec<Output>) {
        self.run_watch(0, now, out);
    }

    fn run_watch(&mut self, batch: usize, now: Duration, out: &mut Vec<Output>) {
        let mut responses = Vec::new();
        if self.hub.needs_users() {
            self.hub.set_users(self.applier.auth());
        }
        for input in self.watch.drain(..batch.min(self.watch.len())) {
            match input {
                WatchInput::Events(batches) => {
                    batches.iter().for_each(|batch| self.hub.notify(batch, &mut responses));
                }
                WatchInput::Command(command) => self.hub.command(command, &mut responses),
                WatchInput::Restored(reader) => self.hub.handle_restore(reader),
            }
        }
        // The server only logs the error. The watcher that hit the corruption gets a response.
        let _ = self.hub.sync(now, &mut responses);
        out.extend(responses.into_iter().map(Output::WatchResponse));
    }
}
