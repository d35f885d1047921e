//! Compares reads over the three layers with a map, with commits, defragmentations and crashes in
//! between.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::path::Path;
use std::time::Duration;

use backend::{
    Backend, Batch, Bucket, Committed, Committer, ConsistentIndex, Contents, Options, Reader,
    Record,
};
use bytes::Bytes;
use platform::{Disk, Fault, File as _, MemDisk, Open, OsDisk};
use proptest::prelude::*;

use crate::defrag::commit;

const PATH: &str = "/d/db";
const BUCKETS: [Bucket; 3] = [Bucket::Key, Bucket::Lease, Bucket::AuthUsers];

type Model = BTreeMap<(Bucket, Vec<u8>), Bytes>;

fn options() -> Options {
    Options { map_bytes: 0, alloc_bytes: 8192, ..Options::default() }
}

fn open(disk: &MemDisk) -> (Backend, Committer<MemDisk>) {
    Backend::open(disk.clone(), Path::new(PATH), options()).expect("open")
}

#[derive(Clone, Debug)]
enum Op {
    Put(Bucket, u16),
    /// Puts with ascending keys, like those of revisions.
    Append(u16),
    Delete(Bucket, u16),
    /// Deletes many old records at once, like a compaction.
    DeleteRange(u16, u16),
    Freeze,
    Commit,
    Committed,
    Defrag,
    /// One step of a defragmentation, of this many bytes.
    DefragStep(usize),
    Scan(Bucket, u16, u16, usize),
    ZeroCopyRead(Bucket, u16),
}

fn op() -> impl Strategy<Value = Op> {
    let bucket = prop::sample::select(&BUCKETS[..]);
    let key = 0..400_u16;
    prop_oneof![
        6 => (bucket.clone(), key.clone()).prop_map(|(bucket, key)| Op::Put(bucket, key)),
        4 => (1..60_u16).prop_map(Op::Append),
        3 => (bucket.clone(), key.clone()).prop_map(|(bucket, key)| Op::Delete(bucket, key)),
        1 => (key.clone(), 1..200_u16).prop_map(|(from, count)| Op::DeleteRange(from, count)),
        4 => Just(Op::Freeze),
        4 => Just(Op::Commit),
        4 => Just(Op::Committed),
        1 => Just(Op::Defrag),
        6 => (0..600_usize).prop_map(Op::DefragStep),
        6 => (bucket.clone(), key.clone(), key.clone(), 0..20_usize)
            .prop_map(|(bucket, from, to, limit)| Op::Scan(bucket, from, to, limit)),
        3 => (bucket, key).prop_map(|(bucket, key)| Op::ZeroCopyRead(bucket, key)),
    ]
}

fn key_bytes(key: u16) -> Vec<u8> {
    // Some keys are too long to be stored inline.
    format!("{key:05}{}", "k".repeat(usize::from(key % 25))).into_bytes()
}

/// A backend with its committer, and the batch or the result that is passed between them.
struct Harness {
    backend: Backend,
    committer: Committer<MemDisk>,
    model: Model,
    frozen: Option<Batch>,
    committed: Option<Committed>,
    appended: u16,
    writes: u64,
    /// The values of zero-copy reads, and copies of them from that time.
    zero_copy_values: Vec<(Bytes, Bytes)>,
}

impl Harness {
    fn new(disk: &MemDisk) -> Self {
        let (backend, committer) = open(disk);
        let model = Model::new();
        let frozen = None;
        let committed = None;
        let zero_copy = Vec::new();
        Self {
            backend,
            committer,
            model,
            frozen,
            committed,
            appended: 400,
            writes: 0,
            zero_copy_values: zero_copy,
        }
    }

    fn put(&mut self, bucket: Bucket, key: u16) {
        self.writes += 1;
        let value = Bytes::from(format!("value {} of {key}", self.writes));
        self.backend.put(bucket, &key_bytes(key), value.clone());
        self.model.insert((bucket, key_bytes(key)), value);
    }

    fn delete(&mut self, bucket: Bucket, key: u16) {
        self.writes += 1;
        self.backend.delete(bucket, &key_bytes(key));
        self.model.remove(&(bucket, key_bytes(key)));
    }

    fn step(&mut self, op: &Op) {
        match *op {
            Op::Put(bucket, key) => self.put(bucket, key),
            Op::Append(count) => {
                for key in self.appended..self.appended + count {
                    self.put(Bucket::Key, key);
                }
                self.appended += count;
            }
            Op::Delete(bucket, key) => self.delete(bucket, key),
            Op::DeleteRange(from, count) => {
                (from..from + count).for_each(|key| self.delete(Bucket::Key, key));
            }
            Op::Freeze => {
                self.backend.set_consistent_index(self.writes, 1);
                let batch = self.backend.freeze();
                assert!(batch.is_none() || (self.frozen.is_none() && self.committed.is_none()));
                self.frozen = self.frozen.take().or(batch);
            }
            Op::Commit => {
                if let Some(batch) = self.frozen.take() {
                    self.committed = Some(self.committer.commit(batch).expect("commit"));
                }
            }
            Op::Committed => {
                if let Some(committed) = self.committed.take() {
                    self.backend.handle_committed(committed);
                }
            }
            Op::Defrag => {
                self.step(&Op::Committed);
                self.committed = Some(self.committer.defrag().expect("defrag"));
                self.step(&Op::Committed);
            }
            Op::DefragStep(bytes) => {
                self.step(&Op::Committed);
                let progress = self.committer.defrag_step(bytes).expect("a step");
                if let backend::DefragProgress::Finished(committed) = progress {
                    self.backend.handle_committed(committed);
                }
            }
            Op::Scan(bucket, from, to, limit) => {
                verify_scan(&self.backend.reader(), &self.model, bucket, from, to, limit);
            }
            Op::ZeroCopyRead(bucket, key) => {
                let visit = |_, record: Option<Record<'_>>| {
                    let record =
                        record.map(|record| (record.lend(), Bytes::copy_from_slice(&record)));
                    self.zero_copy_values.extend(record);
                    ControlFlow::Continue(())
                };
                let keys = [(bucket, key_bytes(key))];
                self.backend.reader().get_many(&keys, visit).expect("get many");
            }
        }
    }
}

fn scan(
    reader: &Reader,
    bucket: Bucket,
    from: &[u8],
    to: &[u8],
    limit: usize,
) -> Vec<(Vec<u8>, Bytes)> {
    let mut records = Vec::new();
    let visit = |key: &[u8], value: &[u8]| {
        records.push((key.to_vec(), Bytes::copy_from_slice(value)));
        ControlFlow::Continue(())
    };
    reader.scan(bucket, from, to, limit, visit).expect("scan");
    records
}

fn verify_scan(reader: &Reader, model: &Model, bucket: Bucket, from: u16, to: u16, limit: usize) {
    let from = key_bytes(from);
    let to = if to == 0 { Vec::new() } else { key_bytes(to) };
    let records = model
        .iter()
        .filter(|((b, key), _)| *b == bucket && *key >= from && (to.is_empty() || *key < to))
        .map(|((_, key), value)| (key.clone(), value.clone()));
    let limit_or_all = if limit == 0 { usize::MAX } else { limit };
    let expected: Vec<_> = records.take(limit_or_all).collect();
    assert_eq!(scan(reader, bucket, &from, &to, limit), expected);
}

fn verify(backend: &Backend, model: &Model) {
    let reader = backend.reader();
    for bucket in BUCKETS {
        verify_scan(&reader, model, bucket, 0, 0, 0);
    }
    let keys = |bucket_of: &dyn Fn(u16) -> Bucket| -> Vec<_> {
        (0..500).rev().step_by(7).map(|key| (bucket_of(key), key_bytes(key))).collect()
    };
    verify_records(backend, model, &keys(&|key| BUCKETS[usize::from(key) % 3]));
    for bucket in BUCKETS {
        verify_records(backend, model, &keys(&|_| bucket));
    }
}

/// Checks the image of these contents, and their hash if the file has had its first commit.
fn verify_copy(contents: &Contents, model: &Model) {
    const CHUNK_BYTES: usize = 5000;
    let mut image = contents.image().expect("an image");
    let mut bytes = vec![0; image.size() as usize];
    for (offset, chunk) in (0..).step_by(CHUNK_BYTES).zip(bytes.chunks_mut(CHUNK_BYTES)) {
        assert_eq!(image.read_at(offset, chunk).expect("a read"), chunk.len());
    }
    let disk = MemDisk::new();
    disk.create_dir_all(Path::new("/d"), 0o700).expect("a directory");
    let file = disk.open(Path::new(PATH), Open::Create(0o600)).expect("a file");
    file.write_all_at(&bytes, 0).expect("a write");
    let (copy, _committer) = open(&disk);
    verify(&copy, model);
    let file = copy.reader().snapshot();
    assert!(bolt::check(&file).is_empty());
    if copy.pending() == 0 {
        let hash = backend::hash(&file, backend::skip_local).expect("a hash");
        assert_eq!(contents.hash().expect("a hash"), hash);
    }
}

fn verify_records(backend: &Backend, model: &Model, keys: &[(Bucket, Vec<u8>)]) {
    let mut next = 0;
    let visit = |index: usize, value: Option<Record<'_>>| {
        assert_eq!(index, next, "in order");
        next += 1;
        assert_eq!(value.as_deref(), model.get(&keys[index]).map(|value| &value[..]));
        ControlFlow::Continue(())
    };
    backend.reader().get_many(keys, visit).expect("get many");
    assert_eq!(next, keys.len());
    for (bucket, key) in keys {
        let value = backend.get(*bucket, key).expect("get");
        assert_eq!(value.as_ref(), model.get(&(*bucket, key.clone())));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    #[test]
    fn a_read_sees_what_was_written(ops in prop::collection::vec(op(), 1..80)) {
        let disk = MemDisk::new();
        let mut harness = Harness::new(&disk);
        for op in &ops {
            harness.step(op);
        }
        verify(&harness.backend, &harness.model);
        let contents = harness.backend.contents();
        for op in [Op::Commit, Op::Committed, Op::Freeze, Op::Commit, Op::Committed] {
            harness.step(&op);
            verify(&harness.backend, &harness.model);
        }
        prop_assert!(bolt::check(&harness.backend.reader().snapshot()).is_empty());
        verify_copy(&contents, &harness.model);
        for (zero_copy_values, expected) in &harness.zero_copy_values {
            prop_assert_eq!(zero_copy_values, expected, "what is lent stays as it is");
        }
        let model = harness.model;
        let writes = harness.writes;
        drop((harness.backend, harness.committer));
        let (backend, _committer) = open(&disk);
        verify(&backend, &model);
        prop_assert_eq!(backend.consistent_index(), ConsistentIndex { index: writes, term: 1 });
    }

    /// After a crash at any operation, the file contains complete batches, with the index of the
    /// last one.
    #[test]
    fn a_batch_is_durable_with_its_index_or_not_at_all(
        batches in prop::collection::vec(prop::collection::vec(op(), 1..12), 1..4),
        defrag in any::<bool>(),
    ) {
        for after in 0.. {
            let disk = MemDisk::new();
            let mut harness = Harness::new(&disk);
            // The states by their consistent index, which here counts the writes.
            let mut states = BTreeMap::from([(0, Model::new())]);
            let mut durable = 0;
            disk.set_fault(Some(Fault { after, error: std::io::ErrorKind::Other }));
            let mut failed = false;
            for batch in &batches {
                for op in batch {
                    if matches!(op, Op::Put(..) | Op::Append(_) | Op::Delete(..)) {
                        harness.step(op);
                    }
                }
                states.insert(harness.writes, harness.model.clone());
                harness.backend.set_consistent_index(harness.writes, 1);
                let Some(batch) = harness.backend.freeze() else { continue };
                let result = harness.committer.commit(batch).and_then(|committed| {
                    durable = harness.writes;
                    harness.backend.handle_committed(committed);
                    if defrag {
                        let committed = harness.committer.defrag()?;
                        harness.backend.handle_committed(committed);
                    }
                    Ok(())
                });
                if result.is_err() {
                    failed = true;
                    break;
                }
            }
            verify(&harness.backend, &harness.model);
            drop((harness.backend, harness.committer));
            disk.set_fault(None);
            for disk in [disk.crashed(), disk] {
                let (backend, _committer) = open(&disk);
                let ConsistentIndex { index, .. } = backend.consistent_index();
                prop_assert!(index >= durable);
                verify(&backend, &states[&index]);
                prop_assert!(bolt::check(&backend.reader().snapshot()).is_empty());
            }
            if !failed {
                break;
            }
        }
    }
}

/// A process that is killed in a commit can leave a meta page that is only in the page cache. The
/// next process reuses the pages that this commit has freed, so it must never be lost.
#[test]
fn what_a_restart_has_read_survives_a_power_failure() {
    for after in 0.. {
        let disk = MemDisk::new();
        disk.set_fault(Some(Fault { after, error: std::io::ErrorKind::Other }));
        let run = || {
            let (mut backend, mut committer) =
                Backend::open(disk.clone(), Path::new(PATH), options())?;
            for index in 1..=3 {
                backend.put(Bucket::Key, b"key", vec![index as u8; 5000].into());
                backend.set_consistent_index(index, 1);
                let batch = backend.freeze().expect("something to write");
                backend.handle_committed(committer.commit(batch)?);
                backend.handle_committed(committer.defrag()?);
            }
            Ok::<_, backend::Error>(())
        };
        let is_finished = run().is_ok();
        disk.set_fault(None);
        let (restarted, _committer) = open(&disk);
        let durable = bolt::open_read_only(&disk.crashed(), Path::new(PATH)).expect("a database");
        assert!(bolt::check(&durable).is_empty());
        let durable_index = ConsistentIndex::of_file(&durable).expect("an index");
        assert_eq!(durable_index, restarted.consistent_index(), "killed after {after} operations");
        if is_finished {
            break;
        }
    }
}

#[test]
fn a_batch_is_due_when_it_is_full_or_old() {
    let disk = MemDisk::new();
    let options = Options { batch_limit: 3, ..options() };
    let (mut backend, mut committer) = Backend::open(disk, Path::new(PATH), options).expect("open");
    let at = Duration::from_millis;
    assert_eq!(backend.pending(), Bucket::COUNT, "the buckets are to be made");
    assert!(backend.wants_commit(at(0)));
    let batch = backend.freeze().expect("buckets");
    assert!(batch.is_empty());
    assert!(backend.freeze().is_none());
    let committed = committer.commit(batch).expect("commit");
    assert_eq!(backend.size(), 4 * 4096);
    backend.handle_committed(committed);
    assert_eq!(backend.size(), 5 * 4096);
    let names: Vec<_> = Bucket::ALL.iter().map(|bucket| bucket.name()).collect();
    let tx = backend.reader().snapshot();
    let bucket_names = tx.buckets().expect("buckets");
    assert!(
        names.iter().all(|name| bucket_names.contains(name)) && bucket_names.len() == names.len()
    );

    assert!(!backend.wants_commit(at(1000)), "nothing to write");
    backend.put(Bucket::Key, b"a", Bytes::new());
    assert!(!backend.wants_commit(at(1001)));
    assert!(!backend.wants_commit(at(1100)));
    assert!(backend.wants_commit(at(1101)));
    backend.put(Bucket::Key, b"b", Bytes::new());
    backend.delete(Bucket::Key, b"b");
    assert!(backend.wants_commit(at(1002)), "full");
    let batch = backend.freeze().expect("rows");
    assert_eq!((batch.len(), backend.pending()), (2, 0));
    (0..3).for_each(|_| backend.put(Bucket::Key, b"c", Bytes::new()));
    assert!(!backend.wants_commit(at(2000)), "one batch at a time");
    let committed = committer.commit(batch).expect("commit");
    backend.handle_committed(committed);
    assert!(backend.wants_commit(at(2000)));
    assert!(backend.size_in_use() <= backend.size());
}

#[test]
fn an_index_alone_is_written_on_request() {
    let disk = MemDisk::new();
    let (mut backend, mut committer) = open(&disk);
    commit(&mut backend, &mut committer);
    assert!(backend.freeze().is_none());
    backend.set_consistent_index(0x0102, 3);
    assert!(!backend.wants_commit(Duration::from_secs(9)));
    commit(&mut backend, &mut committer);
    let record = |key: &[u8]| backend.get(Bucket::Meta, key).expect("get");
    assert_eq!(record(b"consistent_index").as_deref(), Some(&[0, 0, 0, 0, 0, 0, 1, 2][..]));
    assert_eq!(record(b"term").as_deref(), Some(&[0, 0, 0, 0, 0, 0, 0, 3][..]));
    assert!(backend.freeze().is_none());
    drop((backend, committer));
    assert_eq!(open(&disk).0.consistent_index(), ConsistentIndex { index: 0x0102, term: 3 });
}

/// Compares the hash of all records with the CRC-32C of bytes that are put together by hand.
#[test]
fn the_hash_goes_over_names_keys_and_values() {
    let disk = MemDisk::new();
    let (mut backend, mut committer) = open(&disk);
    backend.put(Bucket::Key, b"k1", Bytes::from_static(b"v1"));
    backend.put(Bucket::Key, b"k2", Bytes::from_static(b"v2"));
    backend.put(Bucket::Meta, b"confState", Bytes::from_static(b"{}"));
    backend.put(Bucket::Meta, b"storageVersion", Bytes::from_static(b"3.7.0"));
    backend.set_consistent_index(0, 7);
    commit(&mut backend, &mut committer);
    let tx = backend.reader().snapshot();
    let local = b"alarmauthauthRolesauthUsersclusterkeyk1v1k2v2leasemembersmembers_removed\
        metaconfState{}";
    assert_eq!(backend::hash(&tx, backend::skip_local).expect("hash"), crc32c::crc32c(local));
    let mut all = local.to_vec();
    all.extend(b"consistent_index\0\0\0\0\0\0\0\0storageVersion3.7.0term\0\0\0\0\0\0\0\x07");
    assert_eq!(backend::hash(&tx, |_, _| false).expect("hash"), crc32c::crc32c(&all));
}

/// Zero-copy values, which may still be in transit to a client, do not keep the file locked. The
/// next database on the same file does not overwrite them.
fn check_zero_copy_values_outlive_the_backend<D: Disk>(disk: &D, path: &Path) {
    let open = || Backend::open(disk.clone(), path, options()).expect("open");
    let write = |(backend, committer): &mut (Backend, Committer<D>), letter: u8| {
        for key in 0..50_u8 {
            backend.put(Bucket::Key, &[key], Bytes::from(vec![letter; 3000]));
        }
        commit(backend, committer);
    };
    let mut first = open();
    write(&mut first, b'a');
    let mut zero_copy = Vec::new();
    let visit = |_, record: Option<Record<'_>>| {
        zero_copy.extend(record.map(|record| record.lend()));
        ControlFlow::Continue(())
    };
    let keys: Vec<_> = (0..50_u8).map(|key| (Bucket::Key, [key])).collect();
    first.0.reader().get_many(&keys, visit).expect("get many");
    drop(first);

    let mut second = open();
    for letter in b'b'..=b'f' {
        write(&mut second, letter);
    }
    assert_eq!(zero_copy.len(), 50);
    assert!(zero_copy.iter().all(|record| record[..] == [b'a'; 3000]), "a row was written over");

    // Once they are dropped, free pages are reused, and the file stops growing.
    drop(zero_copy);
    let size = second.0.size();
    for letter in b'g'..=b'm' {
        write(&mut second, letter);
    }
    assert_eq!(second.0.size(), size);
    assert!(bolt::check(&second.0.reader().snapshot()).is_empty());
}

#[test]
fn zero_copy_values_outlive_the_backend() {
    check_zero_copy_values_outlive_the_backend(&MemDisk::new(), Path::new(PATH));
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join("lent_rows");
    OsDisk.remove_dir_all(&dir).expect("clean scratch folder");
    OsDisk.create_dir_all(&dir, 0o700).expect("make scratch folder");
    check_zero_copy_values_outlive_the_backend(&OsDisk, &dir.join("db"));
}

#[test]
fn transactions_are_counted() {
    let (mut backend, mut committer) = open(&MemDisk::new());
    assert_eq!(backend.open_read_txs(), 1, "the backend's own");
    let snapshots = [backend.reader().snapshot(), backend.reader().snapshot()];
    assert_eq!(backend.open_read_txs(), 3);
    backend.put(Bucket::Key, b"k", Bytes::new());
    commit(&mut backend, &mut committer);
    assert_eq!(backend.open_read_txs(), 3);
    drop(snapshots);
    assert_eq!(backend.open_read_txs(), 1);
}
