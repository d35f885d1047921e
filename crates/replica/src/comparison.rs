//! Compares a member's data with that of the other members.
//!
//! Each member judges only itself. Its [`Comparator`] says when and what to compare, the owner
//! collects the responses in a [`Comparison`], and the [`Verdict`] of that changes the member's
//! [`Standing`]. Self-healing and etcd's corruption checks evaluate the same comparison: the first
//! repairs the member, and the others raise the [alarms](Comparison::alarms).
// DIFF(etcd): etcd compares only if a flag asks for it, and a member that differs goes on serving.

mod comparator;

use std::collections::{BTreeMap, BTreeSet};

use cluster::hashes::{Hash, majority};
use cluster::{Cluster, Contact};
use mvcc::{KvHash, RangeArgs, Reader};

pub use self::comparator::{Comparator, Demand, LocalView, Plan, Purpose};
use crate::has_added_itself;
pub use datadir::Standing;
pub use datadir::findings::{Confirmation, Marker, Memory};
pub use datadir::flaw::{Flaw, Witness};

/// The member ID in a CORRUPT alarm if no hash has a majority, as in etcd.
pub const UNIDENTIFIED_MEMBER: u64 = 0;

/// The result of one comparison for the local member. Only voters count, because a learner may just
/// have copied the leader's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Too few voters have a comparable hash, and none of them differs.
    Unknown,
    /// A majority of the voters has the data of this member.
    Confirmed,
    /// The voters differ, and no data has a majority.
    Disputed,
    /// A majority of the voters agrees on other data, or the member has found a [`Flaw`].
    Outvoted,
}

/// A peer's response to a hash request for a revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerHash {
    /// Its hash.
    Known(KvHash),
    /// It has compacted the revision.
    Compacted,
    /// It does not have the revision yet.
    Future,
}

/// What a peer has said in a comparison.
#[derive(Clone, Copy, Debug)]
pub struct Response {
    /// Its hash at the requested revision; `None` if it runs, but has not given one in time.
    pub hash: Option<PeerHash>,
    /// Its current revision, if it has given one.
    pub revision: Option<i64>,
    /// Whether it has completed a linearizable read after the revision was chosen.
    pub is_current: bool,
    /// What it knows about its own data.
    pub standing: Standing,
    /// Whether it is a standby.
    pub contact: Contact,
}

impl Response {
    /// The response of a voter that has said nothing else.
    #[must_use]
    pub fn new(hash: Option<PeerHash>, is_current: bool) -> Self {
        let standing = Standing::Sound;
        Self { hash, revision: None, is_current, standing, contact: Contact::Ordinary }
    }
}

/// The hashes of the members at one revision.
#[derive(Clone, Debug)]
pub struct Comparison {
    /// This member's hash.
    pub local: KvHash,
    /// Whether the same data can have another hash over the same revisions; see `has_no_keys`.
    is_ambiguous: bool,
    /// This member's revision and compact revision, once it has caught up with all responses.
    caught_up_at: Option<(i64, i64)>,
    /// This member's standing when the comparison began.
    pub standing: Standing,
    /// What the [witness](Comparator::witness) has found.
    pub flaw: Option<Flaw>,
    /// A verdict that rests on more than these hashes, and replaces theirs. Self-healing gives one
    /// if it knows that the members have other histories, leases or users.
    pub ruling: Option<Verdict>,
    /// The responses of the other members, by ID.
    pub responses: BTreeMap<u64, Response>,
}

/// What a member's response proves about its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Vote {
    /// It has this hash over the same revisions as the local member.
    Hash(u32),
    /// It has applied the same entries, and lacks a revision that the local member has.
    Behind,
    /// It has a revision or a compaction that the same entries have not given the local member.
    Ahead,
}

/// Values that can be compared: this member's, and those of others by ID.
#[derive(Clone, Debug)]
pub struct Votes<T> {
    /// This member's value.
    pub local: T,
    /// The values of the other members.
    pub others: BTreeMap<u64, T>,
}

impl<T: PartialEq> Votes<T> {
    /// What the voters say about the local value.
    #[must_use]
    pub fn verdict(&self, cluster: &Cluster) -> Verdict {
        match self.majority(cluster) {
            Some(winner) if *winner == self.local => Verdict::Confirmed,
            Some(_) => Verdict::Outvoted,
            None if self.of_voters(cluster).all(|(_, vote)| *vote == self.local) => {
                Verdict::Unknown
            }
            None => Verdict::Disputed,
        }
    }

    /// The members whose value is not that of the majority. Without a majority, those whose value
    /// is not the local one.
    #[must_use]
    pub fn dissenters(&self, cluster: &Cluster) -> Vec<u64> {
        let reference = self.majority(cluster).unwrap_or(&self.local);
        let differs = |id: &u64| self.of(*id, cluster).is_some_and(|vote| vote != reference);
        cluster.members().map(|member| member.id).filter(differs).collect()
    }

    fn majority<'a>(&'a self, cluster: &'a Cluster) -> Option<&'a T> {
        majority(self.of_voters(cluster), cluster.voters().count())
    }

    fn of_voters<'a>(&'a self, cluster: &'a Cluster) -> impl Iterator<Item = (u64, &'a T)> {
        cluster.voters().filter_map(|voter| Some((voter.id, self.of(voter.id, cluster)?)))
    }

    fn of(&self, id: u64, cluster: &Cluster) -> Option<&T> {
        if id == cluster.local_id() { Some(&self.local) } else { self.others.get(&id) }
    }
}

impl Comparison {
    /// Hashes the local data at a revision, where 0 is the newest. That reads every record, unless
    /// a compaction at this revision has recorded its hash.
    ///
    /// # Errors
    /// If the store does not have the revision, or cannot be read.
    pub fn begin(reader: &Reader, revision: i64) -> Result<Self, mvcc::Error> {
        let is_recorded = reader.compaction_hashes().iter().any(|hash| hash.revision == revision);
        let (local, _) = reader.hash_kv(revision)?;
        // Members that have passed a later compaction have only recorded hashes, which agree.
        let may_lack_keys = has_no_keys(reader, local.revision).unwrap_or(!is_recorded);
        Ok(Self { is_ambiguous: local.compact_revision > 0 && may_lack_keys, ..Self::of(local) })
    }

    /// A comparison with a hash that is already known.
    #[must_use]
    pub fn of(local: KvHash) -> Self {
        Self {
            local,
            is_ambiguous: false,
            caught_up_at: None,
            standing: Standing::Sound,
            flaw: None,
            ruling: None,
            responses: BTreeMap::new(),
        }
    }

    /// Records that a linearizable read, which began after the last response, has succeeded.
    pub fn record_read(&mut self, reader: &Reader) {
        self.caught_up_at = Some((reader.current_revision(), reader.compact_revision()));
    }

    /// Whether that read has succeeded, so that this member knows the voters.
    #[must_use]
    pub fn is_current(&self) -> bool {
        self.caught_up_at.is_some()
    }

    /// The responses that prove something.
    #[must_use]
    pub fn votes(&self) -> Votes<Vote> {
        let others = self.responses.iter().filter_map(|(id, peer)| Some((*id, self.vote(peer)?)));
        Votes { local: Vote::Hash(self.local.hash), others: others.collect() }
    }

    /// The result for the local member. One that cannot catch up may not know the voters, so no
    /// majority confirms or outvotes it.
    #[must_use]
    pub fn verdict(&self, cluster: &Cluster) -> Verdict {
        if let Some(verdict) = self.ruling.or(self.flaw.map(|_| Verdict::Outvoted)) {
            return verdict;
        }
        match self.count(cluster) {
            Verdict::Confirmed if !self.is_current() => Verdict::Unknown,
            Verdict::Outvoted if !self.is_current() => Verdict::Disputed,
            verdict => verdict,
        }
    }

    /// Counts the votes. That of an outvoted peer never counts. That of a copy counts only if all
    /// voters agree, so that a member cannot get a majority by sending snapshots.
    fn count(&self, cluster: &Cluster) -> Verdict {
        let Votes { local, mut others } = self.votes();
        let local_id = cluster.local_id();
        let agrees = |id| id == local_id || others.get(&id) == Some(&local);
        if cluster.voters().all(|voter| agrees(voter.id) && !self.is_outvoted(voter.id)) {
            return Verdict::Confirmed;
        }
        others.retain(|id, _| self.counts(*id));
        if !self.standing.is_copy() {
            others.insert(local_id, local);
        }
        let votes = cluster.voters().filter_map(|voter| Some((voter.id, *others.get(&voter.id)?)));
        match majority(votes, cluster.voters().count()) {
            Some(winner) if winner == local => Verdict::Confirmed,
            Some(_) => Verdict::Outvoted,
            None if self.opponents(cluster).is_empty() => Verdict::Unknown,
            None => Verdict::Disputed,
        }
    }

    /// The voters that stand against this member: those with other data, and against a copy also
    /// those that are in a tie, since it has the data of one side.
    fn opponents(&self, cluster: &Cluster) -> BTreeSet<u64> {
        let is_opponent = |id: &u64| {
            let Some(peer) = self.responses.get(id).filter(|_| self.counts(*id)) else {
                return false;
            };
            self.vote(peer).is_some_and(|vote| vote != Vote::Hash(self.local.hash))
                || (self.standing.is_copy() && peer.standing == Standing::Disputed)
        };
        cluster.voters().map(|voter| voter.id).filter(is_opponent).collect()
    }

    /// Whether a peer is shown not to be an opponent.
    fn clears(&self, id: u64, cluster: &Cluster) -> bool {
        let vote = self.responses.get(&id).and_then(|peer| self.vote(peer));
        let agrees = vote == Some(Vote::Hash(self.local.hash));
        self.is_outvoted(id) || (agrees && !self.opponents(cluster).contains(&id))
    }

    /// Whether waiting cannot decide a tie: the opponents have found no flaw in their own data, and
    /// no running voter still owes its hash.
    fn is_deadlocked(&self, cluster: &Cluster) -> bool {
        let opponents = self.opponents(cluster);
        let standings = || opponents.iter().map(|id| self.responses[id].standing);
        let mut voters = cluster.voters().filter_map(|voter| self.responses.get(&voter.id));
        standings().any(Standing::is_tied)
            || (standings().all(Standing::is_objecting)
                && voters.all(|peer| self.vote(peer).is_some()))
    }

    /// The members for which etcd's checks raise CORRUPT, or [`UNIDENTIFIED_MEMBER`] if it is not
    /// known who is wrong. Standbys and learners that have added themselves get no alarm, since it
    /// would stop all writes.
    // DIFF(etcd): in etcd every learner counts, and a leader that differs blames a follower.
    #[must_use]
    pub fn alarms(&self, cluster: &Cluster) -> Vec<u64> {
        let votes = self.votes();
        let is_exempt = |id: u64| {
            let is_standby =
                self.responses.get(&id).is_some_and(|peer| peer.contact != Contact::Ordinary);
            let is_learner = cluster.member(id).is_some_and(|member| member.is_learner);
            is_learner && (is_standby || has_added_itself(id))
        };
        let mut ids = votes.dissenters(cluster);
        ids.retain(|id| !is_exempt(*id));
        let is_known =
            votes.majority(cluster).is_some() || ids.iter().all(|id| self.is_outvoted(*id));
        if is_known { ids } else { vec![UNIDENTIFIED_MEMBER] }
    }

    fn is_outvoted(&self, id: u64) -> bool {
        self.responses.get(&id).is_some_and(|peer| peer.standing == Standing::Outvoted)
    }

    fn counts(&self, id: u64) -> bool {
        !self.is_outvoted(id)
            && self.responses.get(&id).is_some_and(|peer| !peer.standing.is_copy())
    }

    fn vote(&self, peer: &Response) -> Option<Vote> {
        let hash = peer.hash?;
        let local = to_hash(self.local);
        if let Some((revision, compact_revision)) = self.caught_up_at {
            // A store that was never compacted has -1 or 0.
            let compacted = match hash {
                PeerHash::Known(hash) => hash.compact_revision,
                PeerHash::Compacted => local.revision,
                PeerHash::Future => 0,
            };
            if peer.revision > Some(revision) || compacted > compact_revision.max(0) {
                return Some(Vote::Ahead);
            }
        }
        match hash {
            PeerHash::Known(hash) if local.is_comparable(to_hash(hash)) => {
                (hash.hash == local.value || !self.is_ambiguous).then_some(Vote::Hash(hash.hash))
            }
            PeerHash::Future if peer.is_current => Some(Vote::Behind),
            PeerHash::Known(_) | PeerHash::Future | PeerHash::Compacted => None,
        }
    }
}

/// Whether no key exists at a revision. The same data then has several hashes over the same
/// revisions, if it was compacted before: one until a compaction at this revision, one that this
/// compaction records, and in etcd others while the earlier compaction is running.
fn has_no_keys(reader: &Reader, revision: i64) -> Result<bool, mvcc::Error> {
    let first_key =
        RangeArgs { range_end: b"\0", revision, limit: 1, keys_only: true, ..RangeArgs::default() };
    Ok(reader.range_chunk(&first_key, |_| {})?.records == 0)
}

/// A store's hash in the form that [`cluster::hashes`] compares.
#[must_use]
pub fn to_hash(hash: KvHash) -> Hash {
    Hash { value: hash.hash, compact_revision: hash.compact_revision, revision: hash.revision }
}
