//! What the members of the old cluster can prove about the writes that a failover has lost.
//!
//! A member has all acknowledged writes after a linearizable read, unless it was restarted with
//! `--force-new-cluster` before they reached it. Such a start removes all other members, and an ID
//! is never used again. So a list that still has the source of the failover rules it out.

/// A member of the old cluster that has responded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OldMember {
    /// Its display name.
    pub name: String,
    /// The revision of its store.
    pub revision: i64,
    /// The IDs of the members that it lists after a linearizable read; `None` if it has completed
    /// none.
    pub members: Option<Vec<u64>>,
}

/// Why writes may be missing from the list. The strings in the variants are the names of members.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Doubt {
    /// The member has no quorum.
    #[error(
        "{0} has no quorum, so this list misses the writes that it has not applied. Start a majority of the old voters, and run this command again. Otherwise `etcdutl dump-logs DATA_DIR` prints the end of a member's log"
    )]
    NoQuorum(String),
    /// The member may have been started with `--force-new-cluster`.
    #[error(
        "{0} no longer lists the standby that took over, as after --force-new-cluster. A forced member can lack writes of the other voters, so this list may miss writes. Start a majority of the old voters on their original data directories, or read those with `etcdutl dump-logs DATA_DIR`"
    )]
    Forced(String),
    /// The member has only this revision, which is below the kept one.
    #[error(
        "{0} is at revision {1}, and lacks writes that even the standbys had. It has not caught up, or runs on an earlier data directory or a forced copy. Start the old voters on their latest directories"
    )]
    Earlier(String, i64),
    /// The source is not known.
    #[error(
        "without the third argument, which `etcdctl standby status` prints, this command cannot rule out that --force-new-cluster has dropped writes from the log"
    )]
    Unchecked,
}

/// What the command lists, and what it may claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostWrites {
    /// The index of the member whose writes are listed.
    pub old_member: usize,
    /// Whether it is proved that the old cluster has acknowledged no write after that member's
    /// revision.
    pub is_proved: bool,
    /// What must be reported to the operator.
    pub doubts: Vec<Doubt>,
}

impl LostWrites {
    /// Checks the old members. `kept_revision` and `source` are those of the failover's plan.
    /// Returns `None` if none has responded.
    #[must_use]
    pub fn new(members: &[OldMember], kept_revision: i64, source: Option<u64>) -> Option<Self> {
        let problem = |member: &OldMember| member.check(kept_revision, source);
        let rank = |member: &OldMember| {
            (member.revision, problem(member).is_none(), member.members.is_some())
        };
        let (index, best) =
            members.iter().enumerate().max_by_key(|(_, candidate)| rank(candidate))?;
        // A member restarted with `--force-new-cluster` has its own history, about which the others
        // prove nothing.
        let is_forced = |member: &OldMember| matches!(problem(member), Some(Doubt::Forced(_)));
        let is_proved = problem(best).is_none() && !members.iter().any(is_forced);
        let others = members.iter().filter(|member| *member != best).filter_map(problem);
        let others =
            others.filter(|problem| matches!(problem, Doubt::Forced(_) | Doubt::Earlier(..)));
        let problems = problem(best).into_iter().chain(others).collect();
        Some(Self { old_member: index, is_proved, doubts: problems })
    }

    /// Whether the members themselves give reason to think that the list is incomplete.
    #[must_use]
    pub fn is_suspect(&self) -> bool {
        !self.is_proved && self.doubts != [Doubt::Unchecked]
    }
}

impl OldMember {
    fn check(&self, kept_revision: i64, source: Option<u64>) -> Option<Doubt> {
        let name = self.name.clone();
        match (&self.members, source) {
            _ if self.revision < kept_revision => Some(Doubt::Earlier(name, self.revision)),
            (Some(ids), Some(source)) if !ids.contains(&source) => Some(Doubt::Forced(name)),
            (Some(ids), None) if ids.len() == 1 => Some(Doubt::Forced(name)),
            (None, _) => Some(Doubt::NoQuorum(name)),
            (Some(_), None) => Some(Doubt::Unchecked),
            (Some(_), Some(_)) => None,
        }
    }
}
