//! Tests of the auditor. Member 1 is the local one.

mod auditor;
mod comparison;
mod self_heal;
mod verdicts;

use audit::{Options, PeerHash, Response, Standing};
use backend::Backend;
use cluster::{Cluster, Member};
use datadir::DataDir;
use mvcc::{CompactionProgress, KvHash, Store};
use platform::MemDisk;
use testkit::auditor::Driver;

/// A member's store, and its files.
struct Database {
    files: DataDir<MemDisk>,
    backend: Backend,
    store: Store,
}

impl Database {
    /// A store with one key, at revision 2.
    fn new() -> Self {
        let files = DataDir::new(MemDisk::new(), "/data".as_ref(), None);
        files.make_dir(&files.member_dir()).expect("a directory");
        files.make_dir(files.database_path().parent().expect("a parent")).expect("a directory");
        let opened = Backend::open(files.disk.clone(), &files.database_path(), Default::default());
        let (mut backend, _) = opened.expect("a backend");
        let (store, _) = Store::restore(&mut backend).expect("a store");
        let mut database = Self { files, backend, store };
        database.put();
        database
    }

    fn put(&mut self) {
        let mut txn = self.store.begin(&mut self.backend, false);
        txn.put(b"k", b"v", 0, false).expect("a put");
        assert!(txn.finish().is_some());
    }

    fn delete(&mut self) {
        let mut txn = self.store.begin(&mut self.backend, false);
        txn.delete_range(b"k", b"", false).expect("a deletion");
        assert!(txn.finish().is_some());
    }

    fn compact(&mut self, revision: i64) {
        self.store.compact(&mut self.backend, revision).expect("a compaction");
        while self.store.compaction_step(&mut self.backend, 100).expect("a step")
            != CompactionProgress::Idle
        {}
    }

    /// Starts a member of [`cluster`] on these files. Its hash is 7.
    fn start(&self, options: Options) -> Driver {
        Driver::new(self.files.clone(), self.store.reader(), cluster(), hash(7), options)
    }
}

/// The members with these IDs, of which 4 is a learner.
fn cluster_of(ids: &[u64]) -> Cluster {
    let member = |id: &u64| Member {
        id: *id,
        name: format!("m{id}"),
        client_urls: vec![format!("http://m{id}:2379")],
        is_learner: *id == 4,
        ..Member::default()
    };
    let mut cluster = Cluster::from_members(1, ids.iter().map(member));
    cluster.set_ids(1, 1);
    cluster
}

fn cluster() -> Cluster {
    cluster_of(&[1, 2, 3, 4])
}

fn hash(hash: u32) -> KvHash {
    KvHash { hash, compact_revision: -1, revision: 2 }
}

/// A peer's ID, its hash unless it has given none in time, and its standing.
type Peer = (u64, Option<u32>, Standing);

const fn sound(id: u64, hash: u32) -> Peer {
    (id, Some(hash), Standing::Sound)
}

trait WithPeers {
    /// Lets these peers respond from now on. They have caught up.
    fn set_peers(&mut self, peers: &[Peer]);

    /// Runs this many audits with these peers, and returns the standing.
    fn repeat(&mut self, times: u32, peers: &[Peer]) -> Standing;
}

impl WithPeers for Driver {
    fn set_peers(&mut self, peers: &[Peer]) {
        let response = |(id, value, standing): &Peer| {
            let hash = value.map(|value| PeerHash::Known(hash(value)));
            (*id, Response { standing: *standing, ..Response::new(hash, true) })
        };
        self.responses = peers.iter().map(response).collect();
    }

    fn repeat(&mut self, times: u32, peers: &[Peer]) -> Standing {
        self.set_peers(peers);
        for _ in 0..times {
            self.next_audit();
        }
        self.auditor.summary().standing
    }
}
