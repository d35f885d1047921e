//! Decides by the members' votes whether some data is right. `tests/scripts/verdicts.snap` has
//! examples.

use std::collections::{BTreeMap, BTreeSet};

use cluster::{Cluster, hashes};
use datadir::Standing;

/// The result of one audit. [`tally`] gives the first four, and only self-healing looks for the
/// others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// Too few voters have a comparable hash, and none of them differs.
    Unknown,
    /// A majority of the voters has the data of this member.
    Confirmed,
    /// The voters differ, and no data has a majority.
    Disputed,
    /// A majority of the voters agrees on other data.
    Outvoted,
    /// A majority of the voters has other data, and lacks or may lack some of this member's
    /// changes.
    Diverged,
    /// The member's own files show that its database is corrupted, or it was deleted.
    Corrupted,
}

impl Verdict {
    /// All verdicts.
    pub const ALL: [Self; 6] = [
        Self::Unknown,
        Self::Confirmed,
        Self::Disputed,
        Self::Outvoted,
        Self::Diverged,
        Self::Corrupted,
    ];

    /// The name that operators see.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Confirmed => "confirmed",
            Self::Disputed => "disputed",
            Self::Outvoted => "outvoted",
            Self::Diverged => "diverged",
            Self::Corrupted => "damaged",
        }
    }
}

/// What a member says in a tally.
#[derive(Clone, Copy, Debug)]
pub struct Vote<T> {
    /// Its data; `None` if its response proves nothing.
    pub data: Option<T>,
    /// What it knows about that data.
    pub standing: Standing,
    /// Whether it has self-healing, which has found no fault in its last audit.
    pub is_audited: bool,
}

impl<T> Vote<T> {
    /// A copy does not count, so that a member cannot get a majority by sending snapshots.
    fn counts(&self) -> bool {
        self.standing != Standing::Outvoted && !self.standing.is_copy()
    }
}

/// The votes by member ID. Only those of voters count, because a learner may just have copied the
/// leader's data.
pub type Votes<T> = BTreeMap<u64, Vote<T>>;

/// The verdict on `data`, which the local member of `cluster` has or is about to take.
#[must_use]
pub fn tally<T: PartialEq>(data: &T, votes: &Votes<T>, cluster: &Cluster) -> Verdict {
    match majority(data, votes, cluster) {
        Some(winner) if winner == data => Verdict::Confirmed,
        Some(_) => Verdict::Outvoted,
        None if !opponents(data, votes, cluster).is_empty() => Verdict::Disputed,
        None if is_only_candidate(data, votes, cluster) => Verdict::Confirmed,
        None => Verdict::Unknown,
    }
}

/// The data of a majority of the voters. Copies count only if all voters have `data`.
pub(crate) fn majority<'a, T: PartialEq>(
    data: &'a T,
    votes: &'a Votes<T>,
    cluster: &Cluster,
) -> Option<&'a T> {
    let agrees =
        |vote: &Vote<T>| vote.data.as_ref() == Some(data) && vote.standing != Standing::Outvoted;
    if cluster.voters().all(|voter| votes.get(&voter.id).is_some_and(agrees)) {
        return Some(data);
    }
    let counted = counted(votes, cluster).filter_map(|(id, vote)| Some((id, vote.data.as_ref()?)));
    hashes::majority(counted, cluster.voters().count())
}

/// The voters that stand against the local member: those with other data, and against a copy also
/// those that are in a tie, since it has the data of one side.
pub(crate) fn opponents<T: PartialEq>(
    data: &T,
    votes: &Votes<T>,
    cluster: &Cluster,
) -> BTreeSet<u64> {
    let is_copy = votes.get(&cluster.local_id()).is_some_and(|local| local.standing.is_copy());
    let is_opponent = |vote: &Vote<T>| {
        vote.data.as_ref().is_some_and(|other| other != data)
            || (is_copy && vote.standing == Standing::Disputed)
    };
    counted(votes, cluster).filter(|(_, vote)| is_opponent(vote)).map(|(id, _)| id).collect()
}

/// Whether the local member has no vote, an audited voter has its data, and all others have it too
/// or know that they are wrong. Those cannot be repaired until it votes, so each would wait for the
/// other.
fn is_only_candidate<T: PartialEq>(data: &T, votes: &Votes<T>, cluster: &Cluster) -> bool {
    let local_id = cluster.local_id();
    let agrees = |vote: &Vote<T>| vote.counts() && vote.data.as_ref() == Some(data);
    let is_decided = |vote: &Vote<T>| {
        agrees(vote) || (vote.standing == Standing::Outvoted && vote.data.is_some())
    };
    counted(votes, cluster).any(|(_, vote)| vote.is_audited && agrees(vote))
        && cluster.voters().all(|voter| match votes.get(&voter.id) {
            Some(vote) => voter.id != local_id && is_decided(vote),
            None => voter.id == local_id,
        })
}

fn counted<'a, T>(
    votes: &'a Votes<T>,
    cluster: &Cluster,
) -> impl Iterator<Item = (u64, &'a Vote<T>)> {
    let of_voters = cluster.voters().filter_map(|voter| Some((voter.id, votes.get(&voter.id)?)));
    of_voters.filter(|(_, vote)| vote.counts())
}
