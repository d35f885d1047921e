//! A store with its backend, and functions that format records and events.

use std::path::Path;

use api::key_value::KeyValueRef;
use backend::{Backend, Committer};
use bytes::Bytes;
use mvcc::{CompactionProgress, Event, EventKind, RangeArgs, RangeResult, Store};
use platform::MemDisk;

pub(crate) struct Member {
    pub(crate) disk: MemDisk,
    pub(crate) backend: Backend,
    pub(crate) committer: Committer<MemDisk>,
    pub(crate) store: Store,
    pub(crate) leases: Vec<(Bytes, i64)>,
}

impl Member {
    pub(crate) fn open(disk: MemDisk) -> Self {
        let options =
            backend::Options { map_bytes: 1 << 20, alloc_bytes: 1 << 16, ..Default::default() };
        let (mut backend, committer) =
            Backend::open(disk.clone(), Path::new("db"), options).expect("the backend opens");
        let (store, leases) = Store::restore(&mut backend).expect("the store restores");
        Self { disk, backend, committer, store, leases }
    }

    /// Commits everything in memory to the file.
    pub(crate) fn commit(&mut self) {
        while let Some(batch) = self.backend.freeze() {
            let done = self.committer.commit(batch).expect("the disk is well");
            self.backend.handle_committed(done);
        }
    }

    /// Crashes, and restarts from what was committed.
    pub(crate) fn restart(&self) -> Self {
        Self::open(self.disk.crashed())
    }

    /// Runs all compactions to their end; returns the outcome of each.
    pub(crate) fn compact_all(&mut self, batch_limit: usize) -> Vec<CompactionProgress> {
        let mut finished = Vec::new();
        for _ in 0..1_000_000 {
            let step = self.store.compaction_step(&mut self.backend, batch_limit);
            match step.expect("the backend is well") {
                CompactionProgress::Idle => return finished,
                CompactionProgress::Working => {}
                progress @ CompactionProgress::Finished { .. } => finished.push(progress),
            }
        }
        panic!("the compaction does not end");
    }

    pub(crate) fn range(
        &self,
        args: &RangeArgs<'_>,
    ) -> Result<(RangeResult, Vec<Vec<u8>>), mvcc::Error> {
        let mut records = Vec::new();
        let result = self.store.reader().range(args, |record| records.push(record.to_vec()))?;
        Ok((result, records))
    }
}

/// `key=value c<create> m<mod> v<version> [l<lease>]`, without fields that are zero.
pub(crate) fn format_record(record: &[u8]) -> String {
    let kv = KeyValueRef::decode(record).expect("rows are messages");
    let mut text = show_bytes(kv.key);
    if !kv.value.is_empty() {
        text += &format!("={}", show_bytes(kv.value));
    }
    let fields =
        [("c", kv.create_revision), ("m", kv.mod_revision), ("v", kv.version), ("l", kv.lease)];
    for (name, value) in fields {
        if value != 0 {
            text += &format!(" {name}{value}");
        }
    }
    text
}

pub(crate) fn show_event(event: &Event, prev_kv: bool) -> String {
    let kind = match event.kind {
        EventKind::Put => "put",
        EventKind::Delete => "delete",
    };
    let prev = match &event.prev_kv {
        Some(prev) if prev_kv => format!(" (before: {})", format_record(prev)),
        _ => String::new(),
    };
    format!("{kind} {}{prev}", format_record(&event.kv))
}

pub(crate) fn show_bytes(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).replace('\0', "\\0")
}
