//! The leader's view of one follower.

use std::fmt;

use super::Inflights;

/// How the leader sends entries to a follower.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ProgressState {
    /// It is unknown where the follower's log matches: the leader sends one append at a time until
    /// one is accepted.
    #[default]
    Probe,
    /// The follower's log matches: the leader pipelines appends without waiting for responses.
    Replicate,
    /// The follower needs entries that are compacted: the leader has sent a snapshot, and sends no
    /// appends until the follower has it.
    Snapshot,
}

impl fmt::Display for ProgressState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "State{self:?}")
    }
}

/// The progress of a follower as known to the leader: `nextIndex` and `matchIndex` of the Raft
/// paper, and the state of flow control.
#[derive(Clone, Debug)]
pub struct Progress {
    /// The follower's log is known to match the leader's up to this index.
    pub match_index: u64,
    /// Index of the next entry to send; the entries between `match_index` and this are in flight.
    /// Invariant: greater than `match_index`.
    pub next_index: u64,
    /// Highest commit index sent to the follower. It is lowered again when the message was probably
    /// lost.
    sent_commit: u64,
    /// How the leader sends entries to the follower.
    pub state: ProgressState,
    /// `Snapshot` only: index of the snapshot being sent.
    pub pending_snapshot: u64,
    /// Whether the leader has heard from the follower since the last CheckQuorum.
    pub recent_active: bool,
    /// Whether appends are paused until the next heartbeat response.
    pub msg_app_flow_paused: bool,
    /// Appends in flight.
    pub inflights: Inflights,
    /// Whether the follower is a learner, which has no vote.
    pub is_learner: bool,
}

impl Progress {
    pub(crate) const fn new(next_index: u64, inflights: Inflights, is_learner: bool) -> Self {
        Self {
            match_index: 0,
            next_index,
            sent_commit: 0,
            state: ProgressState::Probe,
            pending_snapshot: 0,
            recent_active: false,
            msg_app_flow_paused: false,
            inflights,
            is_learner,
        }
    }

    /// Resets the progress at the start of a term.
    pub(crate) fn reset(&mut self, match_index: u64, next_index: u64) {
        self.reset_state(ProgressState::Probe);
        self.match_index = match_index;
        self.next_index = next_index;
        self.sent_commit = 0;
        self.recent_active = false;
    }

    fn reset_state(&mut self, state: ProgressState) {
        self.msg_app_flow_paused = false;
        self.pending_snapshot = 0;
        self.state = state;
        self.inflights.reset();
    }

    /// Switches to `Probe`, starting after the match index or, coming from `Snapshot`, after that
    /// snapshot if it is later.
    pub(crate) fn become_probe(&mut self) {
        let pending = if self.state == ProgressState::Snapshot { self.pending_snapshot } else { 0 };
        self.reset_state(ProgressState::Probe);
        self.next_index = self.match_index.max(pending) + 1;
        self.sent_commit = self.sent_commit.min(self.next_index - 1);
    }

    /// Switches to `Replicate`, starting after the match index.
    pub(crate) fn become_replicate(&mut self) {
        self.reset_state(ProgressState::Replicate);
        self.next_index = self.match_index + 1;
    }

    /// Switches to `Snapshot`, which waits until the follower has the snapshot at `index`.
    pub(crate) fn become_snapshot(&mut self, index: u64) {
        self.reset_state(ProgressState::Snapshot);
        self.pending_snapshot = index;
        self.next_index = index + 1;
        self.sent_commit = index;
    }

    /// Records that an append was sent with `entries` entries from `next_index` on, and a payload
    /// of `bytes` bytes.
    #[inline]
    pub(crate) fn sent_entries(&mut self, entries: usize, bytes: u64) {
        match self.state {
            ProgressState::Replicate => {
                if entries > 0 {
                    self.next_index += entries as u64;
                    self.inflights.add(self.next_index - 1, bytes);
                }
                // If the window is full, the next append must wait for a heartbeat response.
                self.msg_app_flow_paused = self.inflights.is_full();
            }
            ProgressState::Probe => {
                if entries > 0 {
                    self.msg_app_flow_paused = true;
                }
            }
            ProgressState::Snapshot => panic!("sending append in unhandled state StateSnapshot"),
        }
    }

    /// Whether sending `commit` could advance the follower's commit index further than the messages
    /// in flight do.
    pub(crate) const fn can_bump_commit(&self, commit: u64) -> bool {
        commit > self.sent_commit && self.sent_commit < self.next_index - 1
    }

    pub(crate) const fn sent_commit(&mut self, commit: u64) {
        self.sent_commit = commit;
    }

    /// Records that the follower's log matches up to `index`. Returns false if that was known
    /// already.
    #[inline]
    pub(crate) fn maybe_update(&mut self, index: u64) -> bool {
        if index <= self.match_index {
            return false;
        }
        self.match_index = index;
        self.next_index = self.next_index.max(index + 1);
        self.msg_app_flow_paused = false;
        true
    }

    /// Handles the rejection of the append that was to follow index `rejected`; `match_hint` says
    /// where the logs may match. Returns false if the rejection is stale: reordered, duplicated, or
    /// about entries that were acknowledged since.
    pub(crate) fn maybe_decrease_to(&mut self, rejected: u64, match_hint: u64) -> bool {
        if self.state == ProgressState::Replicate {
            if rejected <= self.match_index {
                return false;
            }
            self.next_index = self.match_index + 1;
            self.sent_commit = self.sent_commit.min(self.next_index - 1);
            return true;
        }
        // Only one append at a time is in flight while probing, so a rejection of any other is
        // stale.
        if self.next_index - 1 != rejected {
            return false;
        }
        let hint = rejected.min(match_hint.saturating_add(1));
        self.next_index = hint.max(self.match_index + 1);
        self.sent_commit = self.sent_commit.min(self.next_index - 1);
        self.msg_app_flow_paused = false;
        true
    }

    /// Whether the leader currently sends no appends to the follower.
    pub const fn is_paused(&self) -> bool {
        match self.state {
            ProgressState::Probe | ProgressState::Replicate => self.msg_app_flow_paused,
            ProgressState::Snapshot => true,
        }
    }
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} match={} next={}", self.state, self.match_index, self.next_index)?;
        if self.is_learner {
            f.write_str(" learner")?;
        }
        if self.is_paused() {
            f.write_str(" paused")?;
        }
        if self.pending_snapshot > 0 {
            write!(f, " pendingSnap={}", self.pending_snapshot)?;
        }
        if !self.recent_active {
            f.write_str(" inactive")?;
        }
        if self.inflights.count() > 0 {
            write!(f, " inflight={}", self.inflights.count())?;
            if self.inflights.is_full() {
                f.write_str("[full]")?;
            }
        }
        Ok(())
    }
}

/// The progress of every member, in the order of IDs.
#[derive(Clone, Debug, Default)]
pub struct ProgressMap {
    /// Invariant: IDs ascend. A cluster has a handful of members, so a vector beats a tree.
    members: Vec<(u64, Progress)>,
}

impl ProgressMap {
    #[inline]
    fn position(&self, id: u64) -> Result<usize, usize> {
        self.members.binary_search_by_key(&id, |(id, _)| *id)
    }

    /// Returns the progress of `id`.
    #[inline]
    pub fn get(&self, id: u64) -> Option<&Progress> {
        self.position(id).ok().map(|pos| &self.members[pos].1)
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, id: u64) -> Option<&mut Progress> {
        self.position(id).ok().map(|pos| &mut self.members[pos].1)
    }

    /// Whether `id` is tracked.
    #[inline]
    pub fn contains(&self, id: u64) -> bool {
        self.position(id).is_ok()
    }

    pub(crate) fn insert(&mut self, id: u64, progress: Progress) {
        match self.position(id) {
            Ok(pos) => self.members[pos].1 = progress,
            Err(pos) => self.members.insert(pos, (id, progress)),
        }
    }

    pub(crate) fn remove(&mut self, id: u64) -> Option<Progress> {
        self.position(id).ok().map(|pos| self.members.remove(pos).1)
    }

    /// Number of members tracked.
    pub const fn len(&self) -> usize {
        self.members.len()
    }

    /// Whether no member is tracked.
    pub const fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Returns the ID at position `pos`, for loops that modify the progress of members.
    #[inline]
    pub(crate) fn id_at(&self, pos: usize) -> u64 {
        self.members[pos].0
    }

    /// Iterates over the members in the order of IDs.
    pub fn iter(&self) -> impl Iterator<Item = (u64, &Progress)> {
        self.members.iter().map(|(id, progress)| (*id, progress))
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (u64, &mut Progress)> {
        self.members.iter_mut().map(|(id, progress)| (*id, progress))
    }
}

impl fmt::Display for ProgressMap {
    /// Writes one line for each member.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.iter().try_for_each(|(id, progress)| writeln!(f, "{id}: {progress}"))
    }
}

#[cfg(test)]
mod tests;
