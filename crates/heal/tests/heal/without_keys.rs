//! As in etcd, a store without keys has two hashes for the same revisions: one before a compaction
//! at its last revision, and one that this compaction records. Neither is evidence against the
//! other.

use backend::{Backend, Committer};
use mvcc::{CompactionProgress, Store};

use crate::*;

/// A database whose only key was compacted at revision 2, and deleted at revision 3.
struct Database {
    backend: Backend,
    committer: Committer<MemDisk>,
    store: Store,
}

impl Database {
    fn new(files: &DataDir<MemDisk>) -> Self {
        let opened = Backend::open(files.disk.clone(), &files.database_path(), Default::default());
        let (mut backend, committer) = opened.expect("a database");
        let (store, _) = Store::restore(&mut backend).expect("a store");
        let mut database = Self { backend, committer, store };
        database.put();
        database.compact(2);
        let mut txn = database.store.begin(&mut database.backend, false);
        txn.delete_range(b"k", b"", false).expect("a deletion");
        assert!(txn.finish().is_some());
        database.backend.set_consistent_index(20, 2);
        let batch = database.backend.freeze().expect("a batch");
        database.committer.commit(batch).expect("a commit");
        database
    }

    fn put(&mut self) {
        let mut txn = self.store.begin(&mut self.backend, false);
        txn.put(b"k", b"v", 0, false).expect("a put");
        assert!(txn.finish().is_some());
    }

    fn compact(&mut self, revision: i64) {
        self.store.compact(&mut self.backend, revision).expect("a compaction");
        while self.store.compaction_step(&mut self.backend, 100).expect("a step")
            != CompactionProgress::Idle
        {}
    }

    fn hash(&self) -> KvHash {
        self.store.reader().hash_kv(3).expect("a hash").0
    }
}

#[test]
fn a_member_without_a_wal_is_replaced_beside_members_that_have_compacted_the_same_data() {
    let mut others = Database::new(&empty_files());
    let before = others.hash();
    others.compact(3);
    let after = others.hash();
    assert_ne!(before.hash, after.hash);
    let wrong = KvHash { hash: 1, ..after };

    for (hash, is_replaced) in [(before, true), (after, true), (wrong, false)] {
        let files = files_with_emptied_wal();
        drop(Database::new(&files));
        let mut recovery = recovery(files, 1);
        [2, 3].into_iter().for_each(|id| recovery.on_call(id, 1, vec![url(id)]));
        let step = recovery.step(&round_with(&peer_report(true, PeerHash::Known(hash))));
        assert_eq!(matches!(step, Ok(Step::Propose { .. })), is_replaced, "{step:?}");
    }
}
