//! Builds the databases and WALs of a cluster from its committed entries.

use std::time::Duration;

use api::etcdserverpb as pb;
use apply::{Applier, Input, Output};
use backend::Backend;
use cluster::{Cluster, Member, Version};
use datadir::boot::{self, Start};
use platform::{Disk, MemDisk};
use prost::Message as _;
use raft::{ConfChange, ConfChangeType, ConfState, Entry, EntryType, HardState};
use wal::{SnapshotRecord, Wal};

use super::startup::{database, files, options};

/// The committed entries of a cluster.
#[derive(Clone, Debug)]
pub struct History {
    pub entries: Vec<Entry>,
    term: u64,
    /// The ID of the next requests.
    request_id: u64,
}

impl History {
    pub fn bootstrapped(ids: &[u64]) -> Self {
        let empty = Self { entries: Vec::new(), term: 1, request_id: 1 };
        ids.iter()
            .fold(empty, |history, id| history.change(ConfChangeType::AddNode, *id))
            .in_term(2)
    }

    /// Another cluster that was bootstrapped with the same flags.
    pub fn twin(ids: &[u64]) -> Self {
        Self { request_id: 2, ..Self::bootstrapped(ids) }
    }

    pub fn in_term(self, term: u64) -> Self {
        Self { term, ..self }
    }

    pub fn push(mut self, entry_type: EntryType, data: Vec<u8>) -> Self {
        let index = self.entries.len() as u64 + 1;
        self.entries.push(Entry { term: self.term, index, entry_type, data: data.into() });
        self
    }

    pub fn change(self, change_type: ConfChangeType, id: u64) -> Self {
        let member = Member { id, peer_urls: vec![format!("http://m{id}:1")], ..Member::default() };
        let change =
            ConfChange { change_type, node_id: id, context: member.to_json().into(), id: 0 };
        self.push(EntryType::ConfChange, change.encode_to_vec())
    }

    pub fn request(self, request: pb::InternalRaftRequest) -> Self {
        let request = pb::InternalRaftRequest { id: self.request_id, ..request };
        self.push(EntryType::Normal, request.encode_to_vec())
    }

    /// Each character of `keys` is a key.
    pub fn puts(self, keys: &str, value: &'static str) -> Self {
        keys.bytes().fold(self, |history, key| history.put(put(key, value)))
    }

    pub fn put(self, put: pb::PutRequest) -> Self {
        self.request(pb::InternalRaftRequest { put: Some(put), ..Default::default() })
    }

    /// A transaction that puts two keys.
    pub fn txn(self, value: &'static str) -> Self {
        let op = |key| pb::RequestOp {
            request: Some(pb::request_op::Request::RequestPut(put(key, value))),
        };
        let txn = pb::TxnRequest { success: vec![op(b's'), op(b't')], ..Default::default() };
        self.request(pb::InternalRaftRequest { txn: Some(txn), ..Default::default() })
    }

    pub fn no_space(self, action: pb::alarm_request::AlarmAction) -> Self {
        let alarm = pb::AlarmRequest { action: action.into(), member_id: 1, alarm: 1 };
        self.request(pb::InternalRaftRequest { alarm: Some(alarm), ..Default::default() })
    }

    /// A disk with the database after this many entries.
    pub fn database(&self, applied: usize) -> MemDisk {
        let disk = MemDisk::new();
        boot::prepare(&files(&disk), &Start::Ordinary).expect("folders");
        let pages = bolt::Options { page_size: 1024, map_bytes: 0, alloc_bytes: 0, no_sync: false };
        bolt::Db::open(disk.clone(), &files(&disk).database_path(), pages).expect("a file");
        let (mut backend, mut committer) = database(&disk);
        committer.add_checksums(&mut backend, |_| ()).expect("checksums");
        cluster::save_storage_version(Some(Version::STORAGE_MAX), &mut backend);
        let now = Duration::ZERO;
        let cluster = Cluster::from_members(9, []);
        let restored =
            Applier::restore(backend, Default::default(), cluster, ConfState::default(), 0, now);
        let (mut applier, _hub) = restored.expect("a state");
        let mut output = Output::default();
        applier.handle(Input::Entries(self.entries[..applied].to_vec()), now, &mut output);
        while let Some(batch) = output.commit.take().or_else(|| applier.close()) {
            let committed = committer.commit(batch).expect("a commit");
            applier.handle(Input::Committed(committed), now, &mut output);
        }
        disk
    }

    /// Adds the WAL, with a snapshot at this index.
    pub fn beside(&self, disk: MemDisk, snapshot: usize) -> MemDisk {
        self.beside_with(disk, &self.entries[..snapshot], snapshot)
    }

    /// The same for a WAL that had the entries `before` when it recorded the snapshot.
    pub fn beside_with(&self, disk: MemDisk, before: &[Entry], snapshot: usize) -> MemDisk {
        let ids = wal::Metadata { node_id: 1, cluster_id: 9 };
        let mut log =
            Wal::create(disk.clone(), "/wal".as_ref(), &ids, options().log).expect("a WAL");
        log.save(&HardState::default(), before, true).expect("saved");
        if let Some(last) = self.entries[..snapshot].last() {
            let file = database(&self.database(snapshot)).1.view();
            let conf_state = cluster::conf_state_of(&file).ok();
            log.save_snapshot(&SnapshotRecord { index: last.index, term: last.term, conf_state })
                .expect("saved");
        }
        let state = HardState { term: self.term, vote: 1, commit: self.entries.len() as u64 };
        log.save(&state, &self.entries[snapshot..], true).expect("saved");
        for dir in ["/", "/data", "/data/member"] {
            disk.sync_dir(dir.as_ref()).expect("synced");
        }
        disk
    }
}

pub fn put(key: u8, value: &'static str) -> pb::PutRequest {
    pb::PutRequest { key: vec![key].into(), value: value.into(), ..Default::default() }
}

pub fn change(disk: MemDisk, edit: impl FnOnce(&mut Backend)) -> MemDisk {
    let (mut backend, mut committer) = database(&disk);
    edit(&mut backend);
    committer.commit(backend.freeze().expect("rows")).expect("a commit");
    disk
}

/// Removes the checksums and the last request, as any commit by etcd does.
pub fn as_of_etcd(disk: MemDisk) -> MemDisk {
    let file = database(&disk).1.view();
    let pages = bolt::Options { page_size: 1024, map_bytes: 0, alloc_bytes: 0, no_sync: false };
    let mut copy = bolt::Db::open(disk.clone(), &files(&disk).snap_dir().join("db.tmp"), pages)
        .expect("a file");
    bolt::compact(&file, &mut copy, usize::MAX).expect("a copy");
    copy.rename(&files(&disk).database_path()).expect("renamed");
    disk
}
