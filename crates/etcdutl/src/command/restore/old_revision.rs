//! Keeps a restore from reusing the revisions of the data that it sets aside.

use api::etcdserverpb::InternalRaftRequest;
use backend::Reader;
use platform::OsDisk;
use prost::Message as _;
use raft::Entry;
use replica::survey::Survey;

use crate::failure::{Failure, Result};

/// A suggested bump is a multiple of this, so members that lag a little suggest the same one.
const BUMP_STEP: u64 = 1_000_000_000;

/// The highest revision that a member's old data may have reached.
#[derive(Clone, Copy, Debug)]
pub(super) struct OldRevision {
    revision: i64,
    /// Whether it is also the compact revision, as after a restore that no write has followed.
    is_unused: bool,
}

impl OldRevision {
    /// Returns `None` if the database cannot be read. A WAL that cannot be read is ignored.
    pub(super) fn read(survey: Survey<OsDisk>) -> Option<Self> {
        let database = Reader::of_file(survey.readable_database()?.clone());
        let stored = mvcc::stored_revision(&database).ok()?;
        let unapplied = survey.verdict().ok().and_then(|files| files.unapplied_entries().ok());
        let writes = unapplied.iter().flatten().filter(|entry| may_raise_revision(entry)).count();
        let revision = stored.saturating_add_unsigned(writes as u64);
        let compacted = mvcc::stored_compact_revision(&database).ok().flatten();
        Some(Self { revision, is_unused: compacted == Some(revision) })
    }

    /// Fails if a cluster that starts at the revision `restored` would reuse a revision.
    pub(super) fn check_not_reused(self, restored: i64) -> Result {
        let Self { revision, is_unused } = self;
        if restored > revision || restored == revision && is_unused {
            return Ok(());
        }
        let bump = (revision.unsigned_abs() / BUMP_STEP + 1) * BUMP_STEP;
        let problem = format!(
            "the old data has reached revision {revision}, so a restore at revision {restored} \
             would reuse revisions that clients may have seen"
        );
        Err(Failure::new(problem).with_advice(&format!(
            "Nothing was changed. Restore all members with --bump-revision={bump}."
        )))
    }
}

fn may_raise_revision(entry: &Entry) -> bool {
    InternalRaftRequest::decode(&entry.data[..]).is_ok_and(|request| {
        request.put.is_some()
            || request.delete_range.is_some()
            || request.txn.is_some()
            || request.lease_revoke.is_some()
    })
}
