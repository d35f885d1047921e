//! Saves and loads the index cache, and compares it with a scan.

use std::cell::Cell;
use std::io::ErrorKind;
use std::time::Duration;

use api::etcdserverpb as pb;
use apply::{Applier, Input, Output};
use backend::{Backend, Bucket, Committer};
use bolt::FreePages;
use cluster::Cluster;
use datadir::boot::Start;
use datadir::index_cache::{Error, IndexCache};
use datadir::{DataDir, StateFile};
use mvcc::SavedIndex;
use platform::{Disk, Fault, File, MemDisk, Open};
use proptest::collection::vec;
use proptest::prelude::*;
use prost::Message as _;
use raft::{ConfState, Entry};
use testkit::data_dir::startup::database;

const NOW: Duration = Duration::ZERO;
const MODIFIED: u64 = 5;
const LEASES: [i64; 2] = [i64::MIN, i64::MAX];

fn cluster(local_id: u64, cluster_id: u64) -> Cluster {
    let mut cluster = Cluster::from_members(cluster_id, []);
    cluster.set_ids(local_id, cluster_id);
    cluster
}

struct Member {
    files: DataDir<MemDisk>,
    applier: Applier,
    committer: Committer<MemDisk>,
    output: Output,
}

impl Member {
    /// A member with two leases, and no keys.
    fn new() -> Self {
        let disk = MemDisk::new();
        let files = DataDir::new(disk, "/data".as_ref(), Some("/wal".as_ref()));
        let (mut backend, mut committer) = database(&files.disk);
        committer.add_checksums(&mut backend, |_| ()).expect("checksums");
        let mut member = Self::restore(files, backend, committer, None);
        for id in LEASES {
            let lease_grant = Some(pb::LeaseGrantRequest { id, ttl: 100 });
            member.apply(pb::InternalRaftRequest { lease_grant, ..Default::default() });
        }
        member
    }

    fn with_keys() -> Self {
        let mut member = Self::new();
        for (key, lease) in [("a", 0), ("ab", LEASES[0]), ("a", LEASES[1]), ("b", 0)] {
            member.put(key.into(), 3000, lease);
            member.commit();
        }
        member.delete("b".into());
        member.settle();
        member
    }

    fn restore(
        files: DataDir<MemDisk>,
        backend: Backend,
        mut committer: Committer<MemDisk>,
        cache: Option<IndexCache>,
    ) -> Self {
        let index = cache.map(|cache| cache.install(&mut committer));
        let options = apply::Options::default();
        let conf_state = ConfState::default();
        let restored =
            Applier::restore_with(backend, index, options, cluster(1, 9), conf_state, 0, NOW);
        let (applier, _hub) = restored.expect("a state");
        Self { files, applier, committer, output: Output::default() }
    }

    /// Stops cleanly, and starts from a cache that must equal a scan.
    fn restart(mut self) -> Self {
        self.settle();
        self.save().expect("saved");
        let files = self.files.clone();
        drop(self);
        let (backend, committer) = database(&files.disk);
        let view = committer.view();
        let cache = IndexCache::load(&files, &Start::Ordinary, &cluster(1, 9), &view, MODIFIED);
        let cache = cache.expect("a valid cache");
        assert!(cache.equals_scan(&backend.reader()).expect("an intact database"));
        Self::restore(files, backend, committer, Some(cache))
    }

    fn apply(&mut self, request: pb::InternalRaftRequest) {
        let index = self.applier.applied_index() + 1;
        let data = pb::InternalRaftRequest { id: index, ..request }.encode_to_vec().into();
        let entry = Entry { term: 1, index, data, ..Entry::default() };
        self.applier.handle(Input::Entries(vec![entry]), NOW, &mut self.output);
    }

    fn put(&mut self, key: Vec<u8>, value_len: usize, lease: i64) {
        let value = vec![7; value_len].into();
        let put = Some(pb::PutRequest { key: key.into(), value, lease, ..Default::default() });
        self.apply(pb::InternalRaftRequest { put, ..Default::default() });
    }

    fn delete(&mut self, key: Vec<u8>) {
        let delete_range = Some(pb::DeleteRangeRequest { key: key.into(), ..Default::default() });
        self.apply(pb::InternalRaftRequest { delete_range, ..Default::default() });
    }

    fn compact(&mut self, kept_revisions: i64) {
        let revision = (self.applier.reader().current_revision() - kept_revisions).max(1);
        let compaction = Some(pb::CompactionRequest { revision, physical: false });
        self.apply(pb::InternalRaftRequest { compaction, ..Default::default() });
    }

    fn commit(&mut self) {
        while let Some(batch) = self.output.commit.take().or_else(|| self.applier.close()) {
            let committed = self.committer.commit(batch).expect("a commit");
            self.applier.handle(Input::Committed(committed), NOW, &mut self.output);
        }
    }

    /// Finishes all compactions, and commits.
    fn settle(&mut self) {
        for _ in 0..1000 {
            self.commit();
            if !self.applier.is_busy() {
                return;
            }
            let due_at = self.applier.next_tick().expect("a compaction has more steps");
            self.applier.tick(due_at, &mut self.output);
        }
        panic!("the compaction does not end");
    }

    fn save(&self) -> Result<(), Error> {
        self.save_until(|| false)
    }

    fn save_until(&self, is_late: impl Fn() -> bool) -> Result<(), Error> {
        let free_pages = self.committer.free_pages();
        IndexCache::save(&self.files, &self.applier, free_pages.as_ref(), MODIFIED, is_late)
    }

    fn load(&self) -> Result<IndexCache, Error> {
        self.load_as(&Start::Ordinary, &cluster(1, 9), MODIFIED)
    }

    fn load_as(
        &self,
        start: &Start,
        cluster: &Cluster,
        modified: u64,
    ) -> Result<IndexCache, Error> {
        IndexCache::load(&self.files, start, cluster, &self.committer.view(), modified)
    }

    fn has_cache(&self) -> bool {
        self.files.disk.exists(&self.files.state_path(StateFile::IndexCache)).expect("no fault")
    }

    fn saved_bytes(&self) -> Vec<u8> {
        self.save().expect("saved");
        let file = self
            .files
            .disk
            .open(&self.files.state_path(StateFile::IndexCache), Open::Read)
            .expect("a file");
        let mut bytes = vec![0; file.len().expect("a length") as usize];
        file.read_exact_at(&mut bytes, 0).expect("read");
        bytes
    }

    fn put_back(&self, bytes: &[u8]) {
        let file = self
            .files
            .disk
            .open(&self.files.state_path(StateFile::IndexCache), Open::Truncate(0o600));
        file.expect("a file").write_all_at(bytes, 0).expect("written");
    }
}

#[derive(Clone, Debug)]
enum Step {
    Put {
        key: Vec<u8>,
        times: usize,
        value_len: usize,
        lease: i64,
    },
    Delete(Vec<u8>),
    Compact {
        kept_revisions: i64,
    },
    Commit,
    /// A reader keeps the pages of the last commit from being reused.
    Read,
    Restart,
}

fn step() -> impl Strategy<Value = Step> {
    // The long keys share more bytes than the format can express.
    let key = || {
        (prop_oneof![Just(1), Just(254), Just(300)], vec(0..2_u8, 0..3))
            .prop_map(|(len, suffix)| [vec![b'k'; len], suffix].concat())
    };
    let times = prop_oneof![4 => Just(1), 1 => Just(14)];
    let lease = prop_oneof![Just(0), Just(LEASES[0]), Just(LEASES[1])];
    prop_oneof![
        6 => (key(), times, 0..6000_usize, lease)
            .prop_map(|(key, times, value_len, lease)| Step::Put { key, times, value_len, lease }),
        3 => key().prop_map(Step::Delete),
        1 => (0..4_i64).prop_map(|kept_revisions| Step::Compact { kept_revisions }),
        2 => Just(Step::Commit),
        1 => Just(Step::Read),
        1 => Just(Step::Restart),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn the_cache_equals_a_scan(steps in vec(step(), 0..40)) {
        let mut member = Member::new();
        let mut readers = Vec::new();
        for step in steps {
            match step {
                Step::Put { key, times, value_len, lease } => {
                    (0..times).for_each(|_| member.put(key.clone(), value_len, lease));
                }
                Step::Delete(key) => member.delete(key),
                Step::Compact { kept_revisions } => member.compact(kept_revisions),
                Step::Commit => member.commit(),
                Step::Read => readers.push(member.committer.view()),
                Step::Restart => {
                    member.settle();
                    readers.clear();
                    member = member.restart();
                }
            }
        }
        member.settle();
        member.save().expect("saved");
        let cache = member.load().expect("a valid cache");
        prop_assert!(cache.equals_scan(&member.applier.backend().reader()).expect("intact"));
    }
}

proptest! {
    #[test]
    fn blocks_with_a_valid_checksum_cannot_cause_a_panic(
        blocks in vec(vec(prop_oneof![4 => 0..5_u8, 1 => Just(255), 1 => any::<u8>()], 0..40), 0..4),
    ) {
        let mut blocks = blocks.into_iter();
        let _ = SavedIndex::decode(|| Ok(blocks.next().unwrap_or_default()));
    }
}

#[test]
fn an_index_of_several_blocks_equals_a_scan() {
    let mut member = Member::new();
    for number in 0..300_u16 {
        member.put(number.to_be_bytes().repeat(4000), 0, LEASES[usize::from(number % 2)]);
    }
    let member = member.restart();
    assert_eq!(member.applier.reader().keys(), 300);
    assert_eq!(member.applier.leases().table().attached(LEASES[1]), 150);
}

#[test]
fn a_file_that_is_truncated_extended_or_has_a_flipped_bit_is_rejected() {
    let member = Member::with_keys();
    let bytes = member.saved_bytes();
    let truncated = (0..bytes.len()).map(|len| bytes[..len].to_vec());
    let flipped = (0..8 * bytes.len()).map(|bit| {
        let mut bytes = bytes.clone();
        bytes[bit / 8] ^= 1 << (bit % 8);
        bytes
    });
    for bad in truncated.chain(flipped).chain([[&bytes[..], &[0]].concat()]) {
        member.put_back(&bad);
        let result = member.load();
        assert!(
            matches!(result, Err(Error::Disk(error)) if error.kind() == ErrorKind::InvalidData)
        );
    }
    member.put_back(&bytes);
    member.load().expect("a valid cache");
    member.files.disk.remove(&member.files.state_path(StateFile::IndexCache)).expect("removed");
    assert!(matches!(member.load(), Err(Error::Missing)));
}

#[test]
fn a_file_of_another_member_commit_or_kind_of_start_is_rejected() {
    let mut member = Member::with_keys();
    let bytes = member.saved_bytes();
    let reason = |member: &Member, start, cluster, modified| {
        member.put_back(&bytes);
        member.load_as(&start, &cluster, modified).expect_err("rejected").to_string()
    };
    assert!(reason(&member, Start::Ordinary, cluster(2, 9), MODIFIED).contains("another member"));
    assert!(reason(&member, Start::Ordinary, cluster(1, 8), MODIFIED).contains("another member"));
    assert!(reason(&member, Start::Ordinary, cluster(1, 9), 6).contains("has changed"));
    assert!(
        reason(&member, Start::Forced, cluster(1, 9), MODIFIED).contains("--force-new-cluster")
    );
    member.put("c".into(), 1, 0);
    member.commit();
    assert!(reason(&member, Start::Ordinary, cluster(1, 9), MODIFIED).contains("has changed"));
}

#[test]
fn impossible_free_pages_are_rejected() {
    let tx = Member::with_keys().committer.view();
    let [_, _, end, root, _] = tx.fingerprint().expect("checksums");
    let accepts = |numbers: &[u64]| {
        let bytes: Vec<_> = numbers.iter().flat_map(|number| number.to_be_bytes()).collect();
        FreePages::decode(&bytes, &tx).is_some()
    };
    let page = if root < 6 { 6 } else { 2 };
    assert!(accepts(&[page, page + 1, page + 2, page + 3]));
    let bad: [&[u64]; 8] = [
        &[page],
        &[1, 2],
        &[page, page],
        &[page + 1, page],
        &[root, root + 1],
        &[end, end + 1],
        &[page, page + 1, page + 1, page + 2],
        &[page + 2, page + 3, page, page + 1],
    ];
    for numbers in bad {
        assert!(!accepts(numbers), "{numbers:?}");
    }
}

#[test]
fn no_file_is_saved_in_doubt() {
    let assert_skipped = |member: &Member, reason: &str| {
        let error = member.save().expect_err("skipped");
        assert!(matches!(error, Error::InDoubt(doubt) if doubt.contains(reason)), "{error}");
        assert!(!member.has_cache());
    };
    let mut member = Member::with_keys();
    member.put("c".into(), 1, 0);
    assert_skipped(&member, "not committed");
    member.compact(0);
    member.commit();
    assert_skipped(&member, "compaction");
    member.settle();
    member.committer.defrag().expect("defragmented");
    assert_skipped(&member, "has changed");

    let mut member = Member::with_keys();
    let action = pb::alarm_request::AlarmAction::Activate.into();
    let alarm =
        Some(pb::AlarmRequest { action, member_id: 1, alarm: pb::AlarmType::Corrupt.into() });
    member.apply(pb::InternalRaftRequest { alarm, ..Default::default() });
    member.commit();
    assert_skipped(&member, "corruption");

    let files = Member::with_keys().files;
    let (mut backend, committer) = database(&files.disk);
    backend.delete(Bucket::Lease, &LEASES[0].to_be_bytes());
    let mut member = Member::restore(files, backend, committer, None);
    member.settle();
    assert_skipped(&member, "lease that does not exist");
}

#[test]
fn a_full_or_slow_disk_is_left_without_a_file() {
    let member = Member::with_keys();
    let disk = &member.files.disk;
    disk.set_capacity(Some(disk.used() + 100));
    assert!(matches!(member.save(), Err(Error::Disk(error)) if platform::is_disk_full(&error)));
    assert!(!member.has_cache());
    disk.set_capacity(None);

    let blocks = Cell::new(0);
    let result = member.save_until(|| blocks.replace(blocks.get() + 1) == 5);
    assert!(matches!(result, Err(Error::Disk(error)) if error.kind() == ErrorKind::TimedOut));
    assert!(!member.has_cache());
}

#[test]
fn a_disk_that_fails_while_saving_leaves_nothing_that_is_accepted() {
    let member = Member::with_keys();
    for after in 0..100 {
        member.files.disk.set_fault(Some(Fault { after, error: ErrorKind::Other }));
        let saved = member.save();
        member.files.disk.set_fault(None);
        assert_eq!(member.load().is_ok(), saved.is_ok());
        if saved.is_ok() {
            return;
        }
    }
    panic!("saving never succeeds");
}
