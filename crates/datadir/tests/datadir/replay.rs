//! A replay of the WAL into a database on which no member runs.

use std::path::Path;

use api::etcdserverpb as pb;
use api::internal::{InternalRequestRef, OpRef};
use api::wire::Encode as _;
use backend::Backend;
use cluster::Cluster;
use platform::MemDisk;
use prost::Message as _;
use raft::Entry;

#[test]
fn the_compactions_in_the_log_keep_the_database_below_its_quota() {
    const QUOTA: u64 = 1 << 20;
    let mut entries = Vec::new();
    let mut append = |op: OpRef<'_>| {
        let data = InternalRequestRef { op: Some(op), ..Default::default() }.encode_to_vec().into();
        entries.push(Entry { term: 1, index: entries.len() as u64 + 1, data, ..Entry::default() });
    };
    let put =
        pb::PutRequest { key: "k".into(), value: vec![0; 20_000].into(), ..Default::default() };
    for revision in 2..300 {
        append(OpRef::Put(&put.encode_to_vec()));
        if revision % 25 == 0 {
            let compaction = pb::CompactionRequest { revision, physical: false };
            append(OpRef::Compaction(&compaction.encode_to_vec()));
        }
    }
    let opened = Backend::open(MemDisk::new(), Path::new("db"), backend::Options::default());
    let (backend, mut committer) = opened.expect("a backend");
    let mut options = apply::Options::default();
    options.settings.quota = Some(QUOTA);
    let cluster = Cluster::from_members(1, []);
    let applier = datadir::boot::apply_entries(backend, &mut committer, cluster, options, &entries)
        .expect("a disk in memory");
    assert_eq!(applier.applied_index(), entries.len() as u64);
    assert!(applier.backend().size() < QUOTA, "{}", applier.backend().size());
}
