//! An applier on an in-memory disk.
//!
//! [`Member`] hands each output to the test. The tests of ticks, defragmentation and deletion
//! decide themselves when a batch is written, so they have drivers of their own around [`empty`].

use std::path::Path;
use std::time::Duration;

use api::etcdserverpb as pb;
use api::internal::{InternalRequestRef, OpRef};
use api::wire::Encode as _;
use apply::{Applier, Input, Options, Output, Settings};
use backend::{Backend, Committer};
use bytes::Bytes;
use cluster::Cluster;
use mvcc::watch::Hub;
use pb::alarm_request::AlarmAction;
use platform::MemDisk;
use raft::{ConfChange, ConfChangeType, ConfState, Entry, EntryType, Snapshot, SnapshotMetadata};

/// The high bits of the request IDs of member 1.
pub(crate) const LOCAL: u64 = 1 << 48;
/// The same for another member.
pub(crate) const OTHER: u64 = 2 << 48;

pub(crate) fn open_backend(disk: MemDisk) -> (Backend, Committer<MemDisk>) {
    Backend::open(disk, Path::new("db"), backend::Options::default()).expect("a backend")
}

/// The state of a cluster of these voters, which has no member records yet.
pub(crate) fn restore(backend: Backend, options: Options, voters: &[u64]) -> (Applier, Hub) {
    let cluster = Cluster::from_members(1, []);
    let voters = ConfState::from_voters(voters.to_vec());
    Applier::restore(backend, options, cluster, voters, 0, Duration::ZERO).expect("a state")
}

/// The state of a single voter on a new disk.
pub(crate) fn empty(options: Options) -> (Applier, Committer<MemDisk>, Hub) {
    let (backend, committer) = open_backend(MemDisk::new());
    let (applier, hub) = restore(backend, options, &[1]);
    (applier, committer, hub)
}

/// The data of an entry that no user has proposed.
pub(crate) fn encode(id: u64, op: OpRef<'_>) -> Bytes {
    InternalRequestRef { id, op: Some(op), ..Default::default() }.encode_to_vec().into()
}

/// The entry of term 1 that follows the last applied one.
pub(crate) fn next_entry(applier: &Applier, data: Bytes) -> Input {
    let index = applier.applied_index() + 1;
    Input::Entries(vec![Entry { term: 1, index, data, ..Entry::default() }])
}

/// The start of the installation of a snapshot.
pub(crate) fn install(voters: &[u64], index: u64, term: u64) -> Input {
    let conf_state = ConfState::from_voters(voters.to_vec());
    let metadata = SnapshotMetadata { conf_state, index, term };
    Input::Install(Snapshot { metadata, ..Snapshot::default() })
}

pub(crate) fn no_space(action: AlarmAction, member_id: u64) -> pb::AlarmRequest {
    pb::AlarmRequest { action: action.into(), member_id, alarm: pb::AlarmType::Nospace.into() }
}

/// Member 1 with its disk. The modules of the tests add the methods that only they need.
pub(crate) struct Member {
    pub(crate) disk: MemDisk,
    pub(crate) applier: Applier,
    pub(crate) committer: Committer<MemDisk>,
    /// The index of the last entry that the member has received.
    pub(crate) index: u64,
    pub(crate) now: Duration,
}

impl Member {
    pub(crate) fn new() -> Self {
        Self::open(MemDisk::new(), None, Duration::ZERO)
    }

    /// A member with the state of [`empty`].
    pub(crate) fn with(options: Options) -> Self {
        let disk = MemDisk::new();
        let (backend, committer) = open_backend(disk.clone());
        let (applier, _) = restore(backend, options, &[1]);
        Self { disk, applier, committer, index: 0, now: Duration::ZERO }
    }

    /// Restores the member from a disk.
    pub(crate) fn open(disk: MemDisk, quota: Option<u64>, now: Duration) -> Self {
        let (backend, committer) = open_backend(disk.clone());
        let mut cluster = Cluster::restore(&backend).expect("cluster");
        cluster.set_ids(1, 7);
        let settings = Settings { quota, compaction_batch_limit: 2, ..Settings::default() };
        let options = Options { settings, ..Options::default() };
        let conf_state = ConfState::from_voters(vec![1]);
        let (applier, _) =
            Applier::restore(backend, options, cluster, conf_state, 0, now).expect("state");
        let index = applier.applied_index();
        Self { disk, applier, committer, index, now }
    }

    /// Writes everything to the database file, and restores the member from it.
    pub(crate) fn restart(mut self) -> Self {
        while let Some(batch) = self.applier.close() {
            let done = self.committer.commit(batch).expect("a disk in memory");
            self.handle(Input::Committed(done));
        }
        let Self { disk, applier, committer, now, .. } = self;
        drop((applier, committer));
        Self::open(disk, None, now)
    }

    pub(crate) fn handle(&mut self, input: Input) -> Output {
        let mut out = Output::default();
        self.applier.handle(input, self.now, &mut out);
        out
    }

    pub(crate) fn tick(&mut self) -> Output {
        let mut out = Output::default();
        self.applier.tick(self.now, &mut out);
        out
    }

    /// Writes the batch of an output, and all batches that follow from that.
    pub(crate) fn commit(&mut self, out: &mut Output) {
        while let Some(batch) = out.commit.take() {
            let done = self.committer.commit(batch).expect("a disk in memory");
            self.applier.handle(Input::Committed(done), self.now, out);
        }
    }

    /// Applies the next entry, and writes the batches that it causes.
    pub(crate) fn entry(&mut self, entry_type: EntryType, data: impl Into<Bytes>) -> Output {
        let mut out = self.receive(entry_type, data.into());
        self.commit(&mut out);
        out
    }

    /// Like [`Member::entry`], for a request that this member has proposed.
    pub(crate) fn propose(&mut self, op: OpRef<'_>) -> Output {
        self.entry(EntryType::Normal, encode(LOCAL | (self.index + 1), op))
    }

    /// Like [`Member::entry`], for a membership change that another member has proposed.
    pub(crate) fn change(
        &mut self,
        change_type: ConfChangeType,
        node_id: u64,
        name: &str,
    ) -> Output {
        let member = cluster::Member {
            id: node_id,
            name: name.to_owned(),
            peer_urls: vec![format!("http://m{node_id}:2380")],
            is_learner: change_type == ConfChangeType::AddLearnerNode,
            ..Default::default()
        };
        let change =
            ConfChange { change_type, node_id, context: member.to_json().into(), id: OTHER };
        self.entry(EntryType::ConfChange, change.encode_to_vec())
    }

    /// Applies a request that this member has proposed for a user who authenticated at the given
    /// auth revision. Writes no batch.
    pub(crate) fn apply_as(&mut self, user: (&[u8], u64), op: OpRef<'_>) -> Output {
        let (username, auth_revision) = user;
        let id = LOCAL | (self.index + 1);
        let request = InternalRequestRef { id, username, auth_revision, op: Some(op) };
        self.receive(EntryType::Normal, request.encode_to_vec().into())
    }

    fn receive(&mut self, entry_type: EntryType, data: Bytes) -> Output {
        self.index += 1;
        self.handle(Input::Entries(vec![Entry { term: 1, index: self.index, data, entry_type }]))
    }
}
