//! An audit checks the pages of a member's database, and compares its hashes with those of the voters.

use std::collections::BTreeMap;

use cluster::Cluster;
use mvcc::KvHash;

/// Checks the structure of a database.
///
/// # Errors
/// The first damage that was found.
pub fn check_pages(backend: &backend::Reader) -> Result<(), String> {
    let found = bolt::check(&backend.snapshot());
    found.first().map_or(Ok(()), |damage| Err(damage.to_string()))
}

/// This member's hash at a revision; `None` if it does not have the revision, or is installing a snapshot.
///
/// # Errors
/// The damage that keeps the rows from being read.
pub fn local_hash(reader: &mvcc::Reader, revision: i64) -> Result<Option<KvHash>, String> {
    match reader.hash_kv(revision) {
        Ok((hash, _)) => Ok(Some(hash)),
        Err(mvcc::Error::Compacted | mvcc::Error::Future | mvcc::Error::Retired) => Ok(None),
        Err(damage @ (mvcc::Error::Backend(_) | mvcc::Error::Damaged { .. })) => {
            Err(damage.to_string())
        }
    }
}

/// What another member says about a revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerHash {
    /// Its hash.
    Known(KvHash),
    /// It does not have the revision even after a linearizable read, so the revisions of the two members have diverged.
    Lacking,
}

/// The result of comparing hashes. Only voters count, because a learner has just copied the leader's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// Too few voters have a comparable hash, and none of them differs.
    Unknown,
    /// A majority of the voters has the data of this member.
    Confirmed,
    /// The hashes differ, and none has a majority.
    Disputed,
    /// A majority of the voters agrees on other data.
    Outvoted,
}

/// The hashes of the members at one revision.
#[derive(Clone, Debug)]
pub struct Comparison {
    local: KvHash,
    /// The comparable answers by member id, including this member's.
    hashes: BTreeMap<u64, PeerHash>,
}

impl Comparison {
    /// Begins a comparison with the hash of the local member.
    #[must_use]
    pub fn new(local_id: u64, local: KvHash) -> Self {
        Self { local, hashes: BTreeMap::from([(local_id, PeerHash::Known(local))]) }
    }

    /// Adds the answer of another member. A hash over other revisions proves nothing, and is left out.
    pub fn add(&mut self, id: u64, answer: PeerHash) {
        let span = |hash: KvHash| (hash.compact_revision, hash.revision);
        if !matches!(answer, PeerHash::Known(hash) if span(hash) != span(self.local)) {
            self.hashes.insert(id, answer);
        }
    }

    /// What the answers so far say about the local member.
    #[must_use]
    pub fn verdict(&self, cluster: &Cluster) -> Verdict {
        let votes: Vec<&PeerHash> =
            cluster.voters().filter_map(|voter| self.hashes.get(&voter.id)).collect();
        let half = cluster.voters().count() / 2;
        let local = &PeerHash::Known(self.local);
        match votes.iter().find(|vote| votes.iter().filter(|other| other == vote).count() > half) {
            Some(majority) if *majority == local => Verdict::Confirmed,
            Some(_) => Verdict::Outvoted,
            None if votes.iter().all(|vote| *vote == local) => Verdict::Unknown,
            None => Verdict::Disputed,
        }
    }

    fn is_unanimous(&self) -> bool {
        self.hashes.values().all(|hash| *hash == PeerHash::Known(self.local))
    }
}

/// The result of an audit that has found no damaged page.
#[derive(Clone, Debug, Default)]
pub struct Audit {
    /// Whether a linearizable read of this member has succeeded, so that it has caught up and knows the voters.
    pub is_current: bool,
    /// One comparison for each requested revision, in order, as far as this member still had them.
    pub comparisons: Vec<Comparison>,
}

impl Audit {
    pub(super) fn verdict(&self, cluster: &Cluster) -> Verdict {
        let mut verdicts = self.comparisons.iter().map(|comparison| comparison.verdict(cluster));
        // Only the first comparison covers the present data, so the others cannot confirm it.
        let first = verdicts.next().unwrap_or(Verdict::Unknown);
        match verdicts.filter(|verdict| *verdict != Verdict::Confirmed).fold(first, Ord::max) {
            Verdict::Confirmed if !self.is_current => Verdict::Unknown,
            Verdict::Outvoted if !self.is_current => Verdict::Disputed,
            verdict => verdict,
        }
    }

    /// Whether the CORRUPT alarm of a member has lost its reason: no voter differs, and the member is gone or has the same
    /// data. The id 0 stands for all voters.
    pub(super) fn refutes_alarm(&self, id: u64, cluster: &Cluster) -> bool {
        let Some(present) = self.comparisons.first() else { return false };
        let mut accused = cluster.members().filter(|it| it.id == id || (id == 0 && !it.is_learner));
        self.comparisons.iter().all(Comparison::is_unanimous)
            && accused.all(|member| present.hashes.contains_key(&member.id))
    }
}

#[cfg(test)]
mod tests {
    use cluster::Member;

    use super::*;

    /// The verdict of the first of `hashes`, which are id, hash and compact revision. Members 1 to 3 vote, and 4 is a learner.
    fn verdict(hashes: &[(u64, u32, i64)]) -> Verdict {
        let member = |id| Member { id, is_learner: id == 4, ..Member::default() };
        let hash = |(_, hash, compact_revision)| KvHash { hash, compact_revision, revision: 9 };
        let mut comparison = Comparison::new(hashes[0].0, hash(hashes[0]));
        hashes[1..].iter().for_each(|it| comparison.add(it.0, PeerHash::Known(hash(*it))));
        comparison.verdict(&Cluster::from_members(1, (1..=4).map(member)))
    }

    #[test]
    fn a_majority_of_the_voters_decides() {
        assert_eq!(verdict(&[(1, 7, 0), (2, 7, 0), (3, 8, 0)]), Verdict::Confirmed);
        assert_eq!(verdict(&[(1, 7, 0), (2, 8, 0), (3, 8, 0)]), Verdict::Outvoted);
        assert_eq!(verdict(&[(1, 7, 0), (2, 8, 0), (3, 9, 0)]), Verdict::Disputed);
    }

    #[test]
    fn learners_and_hashes_of_other_revisions_do_not_count() {
        assert_eq!(verdict(&[(4, 7, 0), (1, 7, 0)]), Verdict::Unknown);
        assert_eq!(verdict(&[(1, 7, 0), (2, 8, 0), (4, 8, 0)]), Verdict::Disputed);
        assert_eq!(verdict(&[(1, 7, 0), (2, 8, 5), (3, 8, 5)]), Verdict::Unknown);
    }

    #[test]
    fn a_store_that_makes_room_for_a_snapshot_is_not_damaged() {
        let opened =
            backend::Backend::open(platform::MemDisk::new(), "db".as_ref(), Default::default());
        let (mut backend, _committer) = opened.expect("a backend");
        let (mut store, _) = mvcc::Store::restore(&mut backend).expect("a store");
        let mut txn = store.begin(&mut backend, false);
        for key in 0..2100 {
            txn.put(format!("{key:<2100}").as_bytes(), b"", 0, false).expect("a put");
        }
        assert!(txn.finish().is_some());
        store.retire();
        assert_eq!(local_hash(&store.reader(), 0), Ok(None));
    }
}
