//! Quorums: majorities, and the joint quorums of a configuration change (thesis §4.3).

use std::fmt;

/// The result of an election so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VoteResult {
    /// The result depends on votes that are not cast yet.
    Pending,
    /// A quorum of granted votes is no longer possible.
    Lost,
    /// A quorum has granted its votes.
    Won,
}

impl fmt::Display for VoteResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Vote{self:?}")
    }
}

/// A set of member IDs whose majority decides. The empty set agrees with everything, which makes a
/// joint configuration with one empty half behave like the other half.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MajorityConfig {
    /// Invariant: ascending, without duplicates.
    ids: Vec<u64>,
}

impl FromIterator<u64> for MajorityConfig {
    fn from_iter<T: IntoIterator<Item = u64>>(ids: T) -> Self {
        let mut ids: Vec<u64> = ids.into_iter().collect();
        ids.sort_unstable();
        ids.dedup();
        Self { ids }
    }
}

impl MajorityConfig {
    /// The IDs, ascending.
    pub fn ids(&self) -> &[u64] {
        &self.ids
    }

    /// Number of IDs.
    pub const fn len(&self) -> usize {
        self.ids.len()
    }

    /// Whether the set is empty.
    pub const fn is_empty(&self) -> bool {
        self.ids.is_empty()
    }

    /// Whether the set contains `id`.
    pub fn contains(&self, id: u64) -> bool {
        self.ids.binary_search(&id).is_ok()
    }

    /// Adds `id` if absent.
    pub fn insert(&mut self, id: u64) {
        if let Err(pos) = self.ids.binary_search(&id) {
            self.ids.insert(pos, id);
        }
    }

    /// Removes `id` if present.
    pub fn remove(&mut self, id: u64) {
        if let Ok(pos) = self.ids.binary_search(&id) {
            self.ids.remove(pos);
        }
    }

    /// Returns the highest index that a majority has acknowledged, or `u64::MAX` for the empty
    /// configuration. `acked` returns the index that a member has acknowledged, if any.
    pub fn committed_index(&self, acked: impl Fn(u64) -> Option<u64>) -> u64 {
        const STACK_VOTERS_MAX: usize = 15;
        let n = self.ids.len();
        if n == 0 {
            return u64::MAX;
        }
        // In ascending order, a majority has reached the index at position n - (n/2 + 1).
        let majority_pos = n - (n / 2 + 1);
        let index_of = |id: &u64| acked(*id).unwrap_or(0);
        if n <= STACK_VOTERS_MAX {
            let mut sorted = [0; STACK_VOTERS_MAX];
            for (slot, id) in sorted.iter_mut().zip(&self.ids) {
                *slot = index_of(id);
            }
            sorted[..n].sort_unstable();
            return sorted[majority_pos];
        }
        let mut indexes: Vec<u64> = self.ids.iter().map(index_of).collect();
        *indexes.select_nth_unstable(majority_pos).1
    }

    /// Returns the result of the votes cast so far; `vote` returns `None` for a member that has not
    /// voted.
    pub fn vote_result(&self, vote: impl Fn(u64) -> Option<bool>) -> VoteResult {
        if self.is_empty() {
            return VoteResult::Won;
        }
        let mut granted = 0;
        let mut missing = 0;
        for &id in &self.ids {
            match vote(id) {
                Some(true) => granted += 1,
                Some(false) => {}
                None => missing += 1,
            }
        }
        let quorum = self.ids.len() / 2 + 1;
        if granted >= quorum {
            VoteResult::Won
        } else if granted + missing >= quorum {
            VoteResult::Pending
        } else {
            VoteResult::Lost
        }
    }

    /// Draws the acknowledged indexes as a text chart. It has one line for each member, with a
    /// longer bar for a higher rank.
    pub fn describe(&self, acked: impl Fn(u64) -> Option<u64>) -> String {
        if self.is_empty() {
            return "<empty majority quorum>".to_owned();
        }
        let n = self.ids.len();
        let index_of = |id: u64| acked(id).unwrap_or(0);
        let mut text = format!("{:n$}    idx\n", "");
        for &id in &self.ids {
            let bar = self.ids.iter().filter(|&&other| index_of(other) < index_of(id)).count();
            let bar = match acked(id) {
                None => format!("?{:n$}", ""),
                Some(_) => format!("{:x<bar$}>{:rest$}", "", "", rest = n - bar),
            };
            text.push_str(&format!("{bar} {:>5}    (id={id:x})\n", index_of(id)));
        }
        text
    }
}

impl fmt::Display for MajorityConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(")?;
        for (i, id) in self.ids.iter().enumerate() {
            let separator = if i > 0 { " " } else { "" };
            write!(f, "{separator}{id:x}")?;
        }
        f.write_str(")")
    }
}

/// Two majorities that must both agree; `outgoing` is empty outside a joint configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JointConfig {
    /// The voters of the current configuration; while joint, those of the new one.
    pub incoming: MajorityConfig,
    /// The voters of the old configuration while joint, else empty.
    pub outgoing: MajorityConfig,
}

impl JointConfig {
    /// Whether this is a joint configuration.
    pub const fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Whether `id` is a voter in either half.
    pub fn contains(&self, id: u64) -> bool {
        self.incoming.contains(id) || self.outgoing.contains(id)
    }

    /// The voters of both halves.
    pub fn ids(&self) -> MajorityConfig {
        self.incoming.ids.iter().chain(&self.outgoing.ids).copied().collect()
    }

    /// Returns the highest index that both majorities have acknowledged.
    pub fn committed_index(&self, acked: impl Fn(u64) -> Option<u64>) -> u64 {
        self.incoming.committed_index(&acked).min(self.outgoing.committed_index(&acked))
    }

    /// Returns the result of the votes cast so far: won if both majorities are won, lost if either
    /// is lost.
    pub fn vote_result(&self, vote: impl Fn(u64) -> Option<bool>) -> VoteResult {
        match (self.incoming.vote_result(&vote), self.outgoing.vote_result(&vote)) {
            (a, b) if a == b => a,
            (VoteResult::Lost, _) | (_, VoteResult::Lost) => VoteResult::Lost,
            _ => VoteResult::Pending,
        }
    }
}

impl fmt::Display for JointConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.incoming)?;
        if self.is_joint() { write!(f, "&&{}", self.outgoing) } else { Ok(()) }
    }
}
