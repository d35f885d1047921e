//! Compares a member's data with that of the other members.
//!
//! Each member judges only itself. Its [`Comparator`] says when and what to compare, the owner
//! collects the responses in a [`Comparison`], and the [`Verdict`] of that changes the member's
//! [`Standing`]. Self-healing and etcd's corruption checks evaluate the same comparison: the first
//! repairs the member, and the others raise the [alarms](Comparison::alarms).
// DIFF(etcd): etcd compares only if a flag asks for it, and a member that differs goes on serving.

mod comparator;
mod marker;
mod witness;

use std::collections::BTreeMap;

use cluster::hashes::{Hash, majority};
use cluster::{Cluster, Contact};
use mvcc::{KvHash, RangeArgs, Reader};

pub use self::comparator::{Comparator, LocalView, Plan, Purpose};
pub use self::marker::Marker;
pub use self::witness::find_unlogged_put;
use crate::has_added_itself;

/// The member ID in a CORRUPT alarm if no hash has a majority, as in etcd.
pub const UNIDENTIFIED_MEMBER: u64 = 0;

/// What the comparisons have shown about a member's own data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Standing {
    /// It has not been compared since the member has started or installed a snapshot. The member
    /// serves, but is not promoted.
    #[default]
    Unverified,
    /// Nothing contradicts it.
    Sound,
    /// Another voter has other data, and no majority decides. The member serves, but sends no
    /// snapshot, because a copy of its data would decide the tie.
    Disputed,
    /// A majority of the voters has other data. The member neither serves nor leads.
    Outvoted,
}

impl Standing {
    /// The header with which a member reports this to its peers. A member of etcd sends none.
    #[must_use]
    pub fn to_header(self) -> Option<&'static str> {
        match self {
            Self::Unverified => Some("unverified"),
            Self::Sound => None,
            Self::Disputed => Some("disputed"),
            Self::Outvoted => Some("outvoted"),
        }
    }

    /// Parses that header.
    #[must_use]
    pub fn from_header(header: Option<&[u8]>) -> Self {
        let is_meant = |standing: &Self| standing.to_header().map(str::as_bytes) == header;
        [Self::Sound, Self::Disputed, Self::Outvoted].into_iter().find(is_meant).unwrap_or_default()
    }

    /// Whether a voter is known to have other data.
    #[must_use]
    pub fn is_contradicted(self) -> bool {
        matches!(self, Self::Disputed | Self::Outvoted)
    }
}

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
    /// A majority of the voters agrees on other data.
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
    /// Its hash at the requested revision.
    pub hash: PeerHash,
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
    pub fn new(hash: PeerHash, is_current: bool) -> Self {
        let standing = Standing::Sound;
        Self { hash, revision: None, is_current, standing, contact: Contact::Ordinary }
    }
}

/// The hashes of the members at one revision.
#[derive(Clone, Debug)]
pub struct Comparison {
    /// This member's hash.
    pub local: KvHash,
    /// Whether the same data can have another hash over the same revisions; see [`has_no_keys`].
    is_ambiguous: bool,
    /// This member's revision and compact revision, once it has caught up with all responses.
    caught_up_at: Option<(i64, i64)>,
    /// The result of [`find_unlogged_put`], if the [comparator](Comparator::needs_wal) has asked.
    pub unlogged_put: Option<i64>,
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
            unlogged_put: None,
            responses: BTreeMap::new(),
        }
    }

    /// Records that a linearizable read, which began after the last response, has succeeded.
    pub fn record_read(&mut self, reader: &Reader) {
        self.caught_up_at = Some((reader.current_revision(), reader.compact_revision()));
    }

    /// The responses that prove something.
    #[must_use]
    pub fn votes(&self) -> Votes<Vote> {
        let others = self.responses.iter().filter_map(|(id, peer)| Some((*id, self.vote(peer)?)));
        Votes { local: Vote::Hash(self.local.hash), others: others.collect() }
    }

    /// The result for the local member. A peer that is outvoted itself does not count. A member
    /// that cannot catch up may not know the voters, so no majority outvotes it. In a tie, its own
    /// WAL can.
    #[must_use]
    pub fn verdict(&self, cluster: &Cluster) -> Verdict {
        let mut votes = self.votes();
        votes.others.retain(|id, _| !self.is_outvoted(*id));
        match votes.verdict(cluster) {
            Verdict::Disputed if self.unlogged_put.is_some() => Verdict::Outvoted,
            Verdict::Outvoted if self.caught_up_at.is_none() => Verdict::Disputed,
            verdict => verdict,
        }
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

    fn vote(&self, peer: &Response) -> Option<Vote> {
        let local = to_hash(self.local);
        if let Some((revision, compact_revision)) = self.caught_up_at {
            // A store that was never compacted has -1 or 0.
            let compacted = match peer.hash {
                PeerHash::Known(hash) => hash.compact_revision,
                PeerHash::Compacted => local.revision,
                PeerHash::Future => 0,
            };
            if peer.revision > Some(revision) || compacted > compact_revision.max(0) {
                return Some(Vote::Ahead);
            }
        }
        match peer.hash {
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
///
/// # Errors
/// If the store does not have the revision, or cannot be read.
pub fn has_no_keys(reader: &Reader, revision: i64) -> Result<bool, mvcc::Error> {
    let first_key =
        RangeArgs { range_end: b"\0", revision, limit: 1, keys_only: true, ..RangeArgs::default() };
    Ok(reader.range_chunk(&first_key, |_| {})?.records == 0)
}

/// A store's hash in the form that [`cluster::hashes`] compares.
#[must_use]
pub fn to_hash(hash: KvHash) -> Hash {
    Hash { value: hash.hash, compact_revision: hash.compact_revision, revision: hash.revision }
}
