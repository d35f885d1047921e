//! Applies committed entries before this member's own fsync, so one slow disk delays no client.
//!
//! A quorum has synced such an entry, so it may be answered. A crash may still take it from this
//! member's WAL. So apply writes it to the database file only after [`Effect::Synced`], and it
//! stays in memory for slow followers.

use raft::Entry;

use super::Replica;
use crate::message::Effect;

/// What apply has got ahead of the WAL.
#[derive(Debug)]
pub(super) struct EarlyApply {
    /// The last membership change that was submitted to the WAL.
    last_conf_change: u64,
    /// The last entry that apply has got before its fsync.
    last_early: u64,
    /// Of the entries that apply has got, the WAL has synced those up to this index.
    synced: u64,
    /// The last [`Effect::Synced`].
    reported: u64,
    /// The index for which apply holds a batch.
    awaited: Option<u64>,
}

impl Default for EarlyApply {
    fn default() -> Self {
        Self { last_conf_change: 0, last_early: 0, synced: 0, reported: u64::MAX, awaited: None }
    }
}

impl EarlyApply {
    /// The index up to which applied entries are synced; `u64::MAX` if all of them are.
    pub(super) fn synced(&self) -> u64 {
        if self.last_early > self.synced { self.synced } else { u64::MAX }
    }

    pub(super) fn record_submitted(&mut self, entries: &[Entry]) {
        if let Some(change) = entries.iter().rfind(|entry| entry.entry_type.is_conf_change()) {
            self.last_conf_change = change.index;
        }
    }

    /// Records that the log was synced when it ended at `index`. Raft ignores that after a new term
    /// or a snapshot, but it still holds for the entries that were committed before.
    pub(super) fn record_synced(&mut self, index: u64) {
        self.synced = index;
    }

    /// Must precede the [`Effect::Apply`] of the entries up to `last`.
    pub(super) fn record_committed(&mut self, last: u64, stable: u64, out: &mut Vec<Effect>) {
        if last > stable {
            self.last_early = last;
            self.synced = stable;
        }
        self.report(out);
    }

    pub(super) fn await_sync(&mut self, index: u64) {
        self.awaited = Some(index);
    }

    /// Tells apply of an fsync that it waits for. The others reach it with the next entries, which
    /// saves a wake-up.
    #[inline]
    pub(super) fn report_awaited(&mut self, out: &mut Vec<Effect>) {
        if self.awaited.is_some_and(|index| index <= self.synced()) {
            self.awaited = None;
            self.report(out);
        }
    }

    fn report(&mut self, out: &mut Vec<Effect>) {
        if self.reported != self.synced() {
            self.reported = self.synced();
            out.push(Effect::Synced(self.reported));
        }
    }
}

impl Replica {
    /// Lets Raft hand out the committed entries that the WAL is still writing, for the rest of this
    /// flush. Call it when Raft has no other work. Returns whether it has some now.
    #[inline]
    pub(super) fn allow_early_apply(&mut self) -> bool {
        let stable = self.node.stable_index();
        if self.committed <= stable || !self.may_apply_after(stable) {
            return false;
        }
        self.node.apply_unstable_up_to(self.committed);
        self.node.has_ready()
    }

    pub(super) fn report_stalled_wal(&self, out: &mut Vec<Effect>) {
        if self.is_disk_stalled() {
            out.push(Effect::WalStalled);
        }
    }

    #[inline(never)]
    fn may_apply_after(&self, stable: u64) -> bool {
        // A restart derives the term and the members from the WAL, and self-healing records terms.
        let is_term_synced =
            self.node.log_term(stable) == Some(self.node.basic_status().hard_state.term);
        let are_members_synced = self.early_apply.last_conf_change <= stable;
        // A failover counts on a standby to have stored what it has applied.
        let is_voter = self.node.progress().get(self.options.id).is_some_and(|own| !own.is_learner);
        // A member whose disk has stopped must stall, so that its clients move to another.
        is_term_synced && are_members_synced && is_voter && !self.is_disk_stalled()
    }
}
