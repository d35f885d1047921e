//! What etcd does differently from the server, and what the server must therefore accept.

use std::collections::BTreeMap;

use datadir::Boot;
use platform::{Disk, MemDisk};
use raft::{Message, Snapshot};

use super::Process;
use super::boot::files_on;

/// Labels snapshots as etcd does after a restart with a lost commit index. It then sends its
/// database under an earlier index, as far back as its last snapshot.
#[derive(Debug)]
pub(super) struct StaleLabels {
    has_lost_commit: bool,
    /// The last snapshot of Raft's log, for each member that is about to get the database.
    by_receiver: BTreeMap<u64, Box<Snapshot>>,
}

impl StaleLabels {
    pub(super) fn new(boot: &Boot) -> Self {
        let has_lost_commit = matches!(boot, Boot::Restart { hard_state, applied, .. } if hard_state.commit < *applied);
        Self { has_lost_commit, by_receiver: BTreeMap::new() }
    }

    /// Takes a message as Raft has made it.
    pub(super) fn remember(&mut self, message: &Message) {
        if let Some(snapshot) = message.snapshot.as_ref().filter(|_| self.has_lost_commit) {
            self.by_receiver.insert(message.to, snapshot.clone());
        }
    }

    /// Puts the earlier label on a message that describes its database. Returns whether it has.
    pub(super) fn relabel(&mut self, message: &mut Message) -> bool {
        match (self.by_receiver.remove(&message.to), &mut message.snapshot) {
            (Some(stale), Some(exact)) if stale.metadata.index < exact.metadata.index => {
                *exact = stale;
                true
            }
            _ => false,
        }
    }
}

impl Process {
    /// Copies the database to a stopped member whose last committed entry is `committed`, unless it
    /// is not ahead of that. The member's files are then those of an etcd that has applied further
    /// entries, and was killed before it had written them. Returns whether they are.
    pub(crate) fn leave_database_ahead(&self, disk: &MemDisk, committed: u64) -> bool {
        let file = self.committer.view();
        let files = files_on(disk.clone());
        let copy = || -> Result<(), bolt::Error> {
            // Such a copy has no checksums, like any commit of etcd.
            let options = bolt::Options {
                page_size: file.page_size(),
                map_bytes: 0,
                alloc_bytes: 0,
                no_sync: false,
            };
            let temporary = files.snap_dir().join("db.tmp.etcd");
            let _ = disk.remove(&temporary);
            let mut copy = bolt::Db::open(disk.clone(), &temporary, options)?;
            bolt::compact(&file, &mut copy, usize::MAX)?;
            copy.rename(&files.database_path())
        };
        let applied = backend::ConsistentIndex::of_file(&file);
        // The disk may be about to fail.
        applied.is_ok_and(|applied| applied.index > committed) && copy().is_ok()
    }
}
