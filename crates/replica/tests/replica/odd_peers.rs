//! A member gets messages and snapshots that no correct peer sends. It must neither panic nor leave
//! files on which it cannot start.

use std::collections::VecDeque;
use std::time::Duration;

use apply::{Applier, Input, Output};
use backend::{Backend, Bucket, Committer};
use bytes::Bytes;
use cluster::{Cluster, Member, Version};
use datadir::boot::{FirstStart, Start, Writers};
use datadir::{Boot, install_database, received};
use platform::{MemDisk, Survival};
use proptest::prelude::Rng as _;
use proptest::test_runner::{RngAlgorithm, TestRng};
use raft::{
    ConfChange, ConfChangeType, ConfState, Entry, EntryId, EntryType, Message, MessageType,
    Snapshot, SnapshotMetadata,
};
use replica::{
    DiskInput, DiskProgress, DiskWriter, Effect, Event, Preallocation, PurgeOptions, Replica,
};
use testkit::data_dir::history::{History, as_of_etcd, change};
use testkit::data_dir::startup::{contents, files, open, options};

use crate::members;

const SEEDS: u8 = 60;
const STEPS: usize = 150;
const NOW: Duration = Duration::ZERO;
const IDS: [u64; 9] = [2, 2, 3, 3, 1, 4, 0, u64::MAX - 1, u64::MAX];

/// Member 1, with all its stages on one thread.
struct Running {
    disk: MemDisk,
    replica: Replica,
    applier: Applier,
    log: DiskWriter<MemDisk, MemDisk>,
    committer: Committer<MemDisk>,
    term: u64,
    last: EntryId,
    /// The last message that it has sent.
    sent: Message,
    installed: usize,
    /// The reports of its disk and of apply that Raft has not got yet.
    reports: VecDeque<Event>,
}

impl Running {
    fn start(disk: MemDisk) -> Self {
        let start = Start::Ordinary;
        let loaded = match open(&disk, &start).expect("its files are accepted") {
            (opened, Some(state)) => opened.resume(state, &start),
            (opened, None) => {
                opened.begin(FirstStart::join(&Cluster::from_members(9, []), 1), &start)
            }
        };
        let loaded = loaded.expect("the member starts");
        let (term, last) = match &loaded.boot {
            Boot::Restart { hard_state, before_first, entries, .. } => {
                (hard_state.term, entries.last().map_or(*before_first, Entry::id))
            }
            _ => (2, EntryId::default()),
        };
        let options = apply::Options { snapshot_count: 5, ..apply::Options::default() };
        let (applier, _hub) = Applier::restore(
            loaded.backend,
            options,
            loaded.cluster,
            loaded.conf_state,
            loaded.snapshot_index,
            NOW,
        )
        .expect("its state is restored");
        let options = replica::Options { log_bytes: Some(1 << 20), ..members::options(1, 7) };
        let replica = Replica::new(options, loaded.boot).expect("Raft starts");
        let Writers { committer, log, .. } = loaded.storage.into_writers().expect("writers");
        let dir = files(&disk);
        let purge = PurgeOptions {
            wal_dir: dir.wal_dir.clone(),
            segment_bytes: wal::SEGMENT_BYTES,
            max_wals: 5,
            max_snapshots: 5,
        };
        let log = DiskWriter::new(log, dir.snapshotter(), purge);
        let sent = Message::default();
        let reports = VecDeque::new();
        Self { disk, replica, applier, log, committer, term, last, sent, installed: 0, reports }
    }

    fn handle(&mut self, event: Event) {
        let mut effects = Vec::new();
        self.replica.handle(event, &mut effects);
        self.replica.flush(&mut effects);
        for effect in effects {
            let report = self.perform(effect);
            self.reports.extend(report);
        }
    }

    fn settle(&mut self) {
        while let Some(report) = self.reports.pop_front() {
            self.handle(report);
        }
    }

    fn perform(&mut self, effect: Effect) -> Option<Event> {
        match effect {
            Effect::Persist(persist) => {
                self.term = persist.hard_state.map_or(self.term, |state| state.term);
                let snapshot = persist.snapshot.as_ref().map(|it| it.metadata.entry_id());
                self.last = persist.entries.last().map(Entry::id).or(snapshot).unwrap_or(self.last);
                return self.write(DiskInput::Persist(persist));
            }
            Effect::Apply(entries) => return Some(self.apply(Input::Entries(entries))),
            Effect::Install(snapshot) => return Some(self.apply(Input::Install(snapshot))),
            Effect::SaveSnapshot(snapshot) => return self.write(DiskInput::SaveSnapshot(snapshot)),
            Effect::Send(message) => self.sent = message,
            _ => {}
        }
        None
    }

    fn write(&mut self, input: DiskInput) -> Option<Event> {
        let mut event = None;
        let written = self.log.write([input], Preallocation::Ahead, &mut |progress| {
            if let DiskProgress::Persisted { responses, .. } = progress {
                event = Some(Event::Persisted(responses));
            }
        });
        written.expect("written");
        event
    }

    fn apply(&mut self, input: Input) -> Event {
        let mut out = Output::default();
        self.applier.handle(input, NOW, &mut out);
        loop {
            let input = if let Some(batch) = out.commit.take() {
                Input::Committed(self.committer.commit(batch).expect("a commit"))
            } else if let Some(snapshot) = out.install.take() {
                let index = snapshot.metadata.index;
                let installed = install_database(
                    &mut self.committer,
                    self.log.snapshotter(),
                    index,
                    options().backend,
                );
                let mut backend = installed.expect("installed").backend;
                self.committer.add_checksums(&mut backend, |_| ()).expect("checksums");
                self.installed += 1;
                Input::Installed(backend)
            } else {
                let index = self.applier.applied_index();
                let Output { conf_changes, snapshot, .. } = out;
                return Event::Applied { index, conf_changes, snapshot };
            };
            self.applier.handle(input, NOW, &mut out);
        }
    }

    /// Does what the transport does with a snapshot.
    fn receive(&mut self, message: Message, database: &[u8]) {
        let dir = files(&self.disk);
        let mut file = dir.snapshotter().receive_db(0, 0).expect("a file");
        file.write(database).expect("written");
        let Ok(message) = received::check(&dir, file.path(), message) else { return file.abort() };
        file.set_index(message.snapshot.as_ref().expect("a snapshot").metadata.index);
        file.finish().expect("saved");
        self.handle(Event::Peer(message));
    }
}

/// Makes up messages that are close to valid ones.
struct Peer(TestRng);

impl Peer {
    fn below(&mut self, bound: usize) -> usize {
        self.0.next_u32() as usize % bound
    }

    fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())].clone()
    }

    /// Mostly the expected number.
    fn near(&mut self, expected: u64) -> u64 {
        let odd = [0, 1, expected.saturating_sub(1), expected + 1, expected + 3, 1 << 41, u64::MAX];
        if self.below(5) == 0 { self.pick(&odd) } else { expected }
    }

    fn entry(&mut self, term: u64, index: u64) -> Entry {
        use ConfChangeType::{AddLearnerNode, AddNode, RemoveNode, UpdateNode};
        let id = self.pick(&IDS);
        let peer_urls = vec![format!("http://m{id}:1")];
        let member = Member { id, peer_urls, is_learner: self.below(4) == 0, ..Member::default() };
        let contexts = [member.to_json().into(), cluster::promote_context(id), Bytes::new()];
        let change = ConfChange {
            change_type: self.pick(&[AddNode, AddNode, AddLearnerNode, RemoveNode, UpdateNode]),
            node_id: id,
            context: self.pick(&contexts),
            id: index,
        };
        let garbage = self.0.next_u64().to_le_bytes().to_vec();
        let (entry_type, data) = self.pick(&[
            (EntryType::Normal, Vec::new()),
            (EntryType::Normal, garbage.clone()),
            (EntryType::ConfChange, change.encode_to_vec()),
            (EntryType::ConfChange, change.encode_to_vec()),
            (EntryType::ConfChange, garbage),
            (EntryType::ConfChangeV2, Vec::new()),
        ]);
        Entry { term, index, entry_type, data: data.into() }
    }

    fn message(&mut self, member: &Running) -> Message {
        use MessageType as T;
        let msg_type = self.pick(&[
            T::App,
            T::App,
            T::App,
            T::AppResp,
            T::AppResp,
            T::Prop,
            T::Prop,
            T::Heartbeat,
            T::HeartbeatResp,
            T::Vote,
            T::VoteResp,
            T::VoteResp,
            T::PreVote,
            T::PreVoteResp,
            T::TimeoutNow,
            T::TransferLeader,
            T::ReadIndex,
            T::ReadIndexResp,
            T::ForgetLeader,
        ]);
        let term = self.near(member.term);
        let index = self.near(member.last.index);
        let entry = |count| self.entry(term, index.wrapping_add(count));
        let mut entries: Vec<_> = (1..=3).map(entry).collect();
        entries.truncate(self.below(4));
        Message {
            msg_type,
            from: self.pick(&IDS),
            to: 1,
            term,
            index,
            log_term: self.near(member.last.term),
            commit: self.near(member.last.index),
            entries,
            reject: self.below(4) == 0,
            reject_hint: self.near(member.last.index),
            context: self.pick(&[Bytes::new(), member.sent.context.clone(), "odd".into()]),
            ..Message::default()
        }
    }

    fn snapshot(&mut self, member: &Running) -> (Message, Vec<u8>) {
        let index = self.near(member.last.index + 2);
        let term = self.near(member.term);
        let ids = self.pick(&[&[1, 2, 3][..], &[1, 2, 3], &[1], &[1, 4], &[5, 6]]);
        let disk = History::bootstrapped(ids).puts("ab", "1").database(ids.len() + 2);
        let applied =
            EntryId { index: self.near(index.min(1 << 63)), term: self.near(term.min(1 << 63)) };
        let disk = change(disk, |backend| {
            self.spoil(backend);
            backend.set_consistent_index(applied.index, applied.term);
        });
        let disk = if self.below(4) == 0 { disk } else { as_of_etcd(disk) };
        let (_, mut database) = contents(&disk).pop().expect("the database");
        match self.below(8) {
            0 => database.truncate(self.below(database.len())),
            1 | 2 => (0..40).for_each(|_| {
                let position = self.below(database.len());
                database[position] ^= 1 << self.below(8);
            }),
            _ => {}
        }
        let mut odd_ids = || (0..self.below(3)).map(|_| self.pick(&IDS)).collect::<Vec<_>>();
        let conf_state = ConfState {
            voters: [ids.to_vec(), odd_ids()].concat(),
            learners: odd_ids(),
            voters_outgoing: odd_ids(),
            ..ConfState::default()
        };
        let data = self.pick(&[Bytes::new(), "{".into(), member.applier.cluster().v2_snapshot()]);
        let metadata = SnapshotMetadata { conf_state, index, term };
        let snapshot = Some(Box::new(Snapshot { data, metadata }));
        (Message { msg_type: MessageType::Snap, snapshot, ..self.message(member) }, database)
    }

    /// Gives a database another storage version, and sometimes a malformed record.
    fn spoil(&mut self, backend: &mut Backend) {
        let version = self.pick(&[None, Some(6), Some(7), Some(7), Some(7), Some(9)]);
        cluster::save_storage_version(version.map(|minor| Version::new(3, minor, 0)), backend);
        if self.below(3) == 0 {
            let key =
                self.pick(&[&b"2"[..], b"0", b"authRevision", b"finishedCompactRev", &[1; 17]]);
            backend.put(self.pick(&Bucket::ALL), key, self.pick(&["odd", "{}", ""]).into());
        }
    }
}

#[test]
fn no_message_or_snapshot_of_a_peer_stops_a_member_or_its_next_start() {
    let mut installed = 0;
    for seed in 0..SEEDS {
        let mut peer = Peer(TestRng::from_seed(RngAlgorithm::ChaCha, &[seed; 32]));
        let history = History::bootstrapped(&[1, 2, 3]).puts("ab", "1");
        let is_joining = seed % 3 == 0;
        let disk = if is_joining { MemDisk::new() } else { history.beside(history.database(5), 0) };
        let mut member = Running::start(disk);
        for step in 1..=STEPS {
            match peer.below(16) {
                0 => (0..12).for_each(|_| member.handle(Event::Tick)),
                1 => {
                    let (message, database) = peer.snapshot(&member);
                    member.receive(message, &database);
                }
                _ => member.handle(Event::Peer(peer.message(&member))),
            }
            if peer.below(3) > 0 {
                member.settle();
            }
            if step % 25 == 0 {
                installed += member.installed;
                let survival = peer.pick(&[Survival::Nothing, Survival::All]);
                member = Running::start(member.disk.crashed_with(survival, |_| 0));
            }
        }
    }
    assert!(installed >= 10, "only {installed} snapshots were installed");
}
