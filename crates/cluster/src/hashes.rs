//! Compares members' KV hashes: which revision to request, which responses are comparable, and who
//! has the majority.
//!
//! The corruption checks, self-healing, the doctor, the migration and the backups all follow these
//! rules. Each of them decides whose votes count, and what follows from a difference.

use std::cmp::Reverse;

use api::etcdserverpb::HashKvResponse;

/// The revision that requests a hash of all of a member's revisions.
pub const NEWEST: i64 = 0;

/// The revision at which to request the peers' hashes, to compare data that is at `revision`.
///
/// The revision of a compaction is of no use: a member that has run the compaction returns the hash
/// from before it, and older releases of etcd reject the request. A caller that cannot foresee this
/// retries with [`NEWEST`].
#[must_use]
pub fn revision_to_ask(revision: i64, compact_revision: i64) -> i64 {
    if revision == compact_revision { NEWEST } else { revision }
}

/// The revision that a member at `current` has hashed for a request with the revision `requested`.
/// etcd 3.5 leaves that out of its response.
#[must_use]
pub fn hashed_revision(requested: i64, current: i64) -> i64 {
    if requested == NEWEST { current } else { requested }
}

/// A member's hash of its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hash {
    /// The checksum.
    pub value: u32,
    /// The revision of the last compaction, or -1 if there was none.
    pub compact_revision: i64,
    /// The last revision that the hash covers.
    pub revision: i64,
}

impl Hash {
    /// The hash in the response to a request with the revision `requested`.
    #[must_use]
    pub fn from_response(requested: i64, response: &HashKvResponse) -> Self {
        Self {
            value: response.hash,
            compact_revision: response.compact_revision,
            revision: hashed_revision(requested, response.header.unwrap_or_default().revision),
        }
    }

    /// This hash with a `compact_revision` of 0 if there was no compaction, for which a store
    /// reports -1 or 0.
    #[must_use]
    pub fn normalized(self) -> Self {
        Self { compact_revision: self.compact_revision.max(0), ..self }
    }

    /// The revisions that the hash covers: from the last compaction to its own.
    #[must_use]
    pub fn range(self) -> (i64, i64) {
        (self.compact_revision, self.revision)
    }

    /// Whether two hashes cover the same revisions. Otherwise a difference proves nothing.
    #[must_use]
    pub fn is_comparable(self, other: Self) -> bool {
        self.range() == other.range()
    }

    /// Whether two hashes prove that their members have different data.
    #[must_use]
    pub fn contradicts(self, other: Self) -> bool {
        self.is_comparable(other) && self.value != other.value
    }
}

/// Groups the IDs of members by their votes. The largest group comes first, and among equals the
/// one that has voted first.
pub fn tally<T: PartialEq>(votes: impl IntoIterator<Item = (u64, T)>) -> Vec<(T, Vec<u64>)> {
    let mut groups: Vec<(T, Vec<u64>)> = Vec::new();
    for (id, vote) in votes {
        match groups.iter_mut().find(|(other, _)| *other == vote) {
            Some((_, ids)) => ids.push(id),
            None => groups.push((vote, vec![id])),
        }
    }
    groups.sort_by_key(|(_, ids)| Reverse(ids.len()));
    groups
}

/// The vote of more than half of `total` members, which include those that have not voted.
pub fn majority<T: PartialEq>(
    votes: impl IntoIterator<Item = (u64, T)>,
    total: usize,
) -> Option<T> {
    let (vote, ids) = tally(votes).into_iter().next()?;
    crate::is_majority(ids.len(), total).then_some(vote)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_revision_of_a_compaction_is_not_requested() {
        assert_eq!([-1, 8, 9].map(|compacted| revision_to_ask(9, compacted)), [9, 9, NEWEST]);
        assert_eq!([9, NEWEST].map(|requested| hashed_revision(requested, 12)), [9, 12]);
    }

    #[test]
    fn only_hashes_of_the_same_revisions_contradict_each_other() {
        let local = Hash { value: 7, compact_revision: -1, revision: 9 };
        let other = Hash { value: 8, ..local };
        assert!(local.contradicts(other));
        assert!(local.is_comparable(local) && !local.contradicts(local));
        for other in [Hash { compact_revision: 0, ..other }, Hash { revision: 10, ..other }] {
            assert!(!local.is_comparable(other) && !local.contradicts(other), "{other:?}");
        }
    }

    #[test]
    fn a_majority_is_more_than_half_of_all_members() {
        let votes = [(1, 9), (2, 8), (3, 7), (4, 8), (5, 8)];
        assert_eq!(tally(votes), [(8, vec![2, 4, 5]), (9, vec![1]), (7, vec![3])]);
        assert_eq!([5, 6].map(|total| majority(votes, total)), [Some(8), None]);
        assert_eq!(majority::<u32>([], 0), None);
    }
}
