//! Chooses the revision of a restore, so that it reuses none.
//!
//! The only member of a new cluster takes it from the clock. Several members must each compute the
//! same one, so they can use only the backup and the flags.

use api::etcdserverpb::InternalRaftRequest;
use backend::Reader;
use platform::{Clock as _, OsClock, OsDisk};
use prost::Message as _;
use raft::Entry;
use replica::survey::Survey;

use crate::failure::{Failure, Result};
use crate::log;

/// What decides the bump of a restore.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bump {
    /// `--bump-revision`, if it is given.
    pub(super) requested: Option<u64>,
    /// Whether the new cluster has one member.
    pub(super) is_alone: bool,
    /// The highest revision in the backup store, or 0.
    pub(super) highest_backed_up: i64,
}

impl Bump {
    /// The revision for a backup that ends at `latest`. `old` is that of the data which is set
    /// aside.
    pub(super) fn revision(self, latest: i64, old: Option<OldRevision>) -> Result<i64> {
        let highest = latest.max(self.highest_backed_up);
        let bumped = match self.requested {
            Some(amount) => latest.checked_add_unsigned(amount),
            None if self.is_alone => {
                let highest = old.map_or(highest, |old| old.revision.max(highest));
                Some(mvcc::fresh_revision(highest, OsClock::new().unix_time()))
            }
            None => {
                if old.is_none() && self.highest_backed_up == 0 {
                    warn_of_earlier_restores(latest);
                }
                latest.checked_add(common_bump(latest, highest))
            }
        };
        let Some(bumped) = bumped.filter(|bumped| *bumped <= mvcc::BUMPED_REVISION_MAX) else {
            return Err(Failure::arguments(format!(
                "--bump-revision is too large: the new revision must not exceed {}",
                mvcc::BUMPED_REVISION_MAX
            )));
        };
        old.map_or(Ok(()), |old| old.check_not_reused(latest, bumped))?;
        Ok(bumped)
    }
}

/// Neither a snapshot nor an empty directory shows an earlier restore. Only the operator knows of
/// one, and can give the clock's bump to all members.
fn warn_of_earlier_restores(latest: i64) {
    let bump = mvcc::fresh_revision(latest, OsClock::new().unix_time()) - latest;
    let message = format!(
        "if the cluster was already restored or forced since this snapshot, this restore reuses \
         revisions; in that case, restore all members with the same --bump-revision={bump}"
    );
    log::warn(&message, &[]);
}

/// A bump from `latest` to well beyond `highest`. It is rounded to whole default bumps, so members
/// get the same one although `highest` differs a little between them.
fn common_bump(latest: i64, highest: i64) -> i64 {
    const STEP: i64 = mvcc::DEFAULT_BUMP;
    let earlier_bumps = highest.saturating_sub(latest).saturating_add(STEP / 2) / STEP;
    (earlier_bumps + 1).saturating_mul(STEP)
}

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

    /// Fails if a bump from `latest` to `restored` would reuse a revision.
    fn check_not_reused(self, latest: i64, restored: i64) -> Result {
        let Self { revision, is_unused } = self;
        if restored > revision || restored == revision && is_unused {
            return Ok(());
        }
        let bump = common_bump(latest, revision);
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
