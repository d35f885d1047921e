//! Turns the members' responses to a hash request into votes.

use std::collections::{BTreeMap, BTreeSet};

use cluster::hashes::Hash;
use cluster::{Cluster, Contact};
use datadir::Standing;
use mvcc::{KvHash, Reader};
use replica::has_added_itself;

use crate::PeerReport;
use crate::tally::{self, Verdict, Vote, Votes, tally};

/// The member ID in a CORRUPT alarm if no hash has a majority, as in etcd.
pub const UNIDENTIFIED_MEMBER: u64 = 0;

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
#[derive(Clone, Debug)]
pub struct Response {
    /// Whether it has completed a linearizable read after the revision was chosen.
    pub is_current: bool,
    /// Its report, from before the hash; `None` if it has no self-healing, or was not asked.
    pub report: Option<PeerReport>,
    /// Its hash at the requested revision; `None` if it runs, but has not given one in time.
    pub hash: Option<PeerHash>,
    /// Its current revision, if it has given one.
    pub revision: Option<i64>,
    /// What it knows about its own data, after it has given the hash.
    pub standing: Standing,
    /// Whether it is a standby.
    pub contact: Contact,
}

impl Response {
    /// The response of a member that has said nothing else, like one of etcd.
    #[must_use]
    pub fn new(hash: Option<PeerHash>, is_current: bool) -> Self {
        let standing = Standing::Sound;
        Self {
            is_current,
            report: None,
            hash,
            revision: None,
            standing,
            contact: Contact::Ordinary,
        }
    }

    /// The hash, if the peer has given one.
    #[must_use]
    pub fn known_hash(&self) -> Option<KvHash> {
        if let Some(PeerHash::Known(hash)) = self.hash { Some(hash) } else { None }
    }

    /// Whether the peer has given this hash.
    #[must_use]
    pub fn has_hash(&self, hash: Option<KvHash>) -> bool {
        hash.is_some() && self.known_hash() == hash
    }

    /// Whether the peer knows of no fault in its data.
    #[must_use]
    pub fn is_healthy(&self) -> bool {
        self.standing != Standing::Outvoted && self.report.as_ref().is_none_or(|it| it.is_sound)
    }

    /// The peer's vote for this data.
    pub fn vote<T>(&self, data: Option<T>) -> Vote<T> {
        let is_audited = self.report.as_ref().is_some_and(|report| report.is_sound);
        Vote { data, standing: self.standing, is_audited }
    }
}

/// The local member's hash.
#[derive(Clone, Copy, Debug)]
pub struct LocalHash {
    /// The hash.
    pub hash: KvHash,
    /// Whether the same data can have another hash over the same revisions. That is so if a store
    /// was compacted, and [etcd finds no key](Reader::is_hashed_as_empty) at the revision: it has
    /// one hash until a compaction there, one that this compaction records, and in etcd others
    /// while the earlier compaction is running.
    pub is_ambiguous: bool,
}

impl LocalHash {
    /// Hashes the data at a revision, where 0 is the newest. That reads every record, unless a
    /// compaction at this revision has recorded its hash.
    ///
    /// # Errors
    /// If the store does not have the revision, or cannot be read.
    pub fn read(reader: &Reader, revision: i64) -> Result<Self, mvcc::Error> {
        let is_recorded = reader.compaction_hashes().iter().any(|hash| hash.revision == revision);
        let (hash, _) = reader.hash_kv(revision)?;
        // Members that have passed a later compaction have only recorded hashes, which agree.
        let may_be_empty = reader.is_hashed_as_empty(hash.revision).unwrap_or(!is_recorded);
        Ok(Self { hash, is_ambiguous: hash.compact_revision > 0 && may_be_empty })
    }
}

/// What a member's response proves about its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Data {
    /// It has this hash over the same revisions as the local member.
    Hash(u32),
    /// It has applied the same entries, and lacks a revision that the local member has.
    Behind,
    /// It has a revision or a compaction that the same entries have not given the local member.
    Ahead,
}

/// The hashes of the members at one revision.
#[derive(Clone, Debug)]
pub struct Comparison {
    /// This member's hash.
    pub local: LocalHash,
    /// This member's standing.
    pub standing: Standing,
    /// The responses of the other members, by ID.
    pub responses: BTreeMap<u64, Response>,
    /// This member's revision and compact revision, once it has caught up with all responses.
    caught_up_at: Option<(i64, i64)>,
}

impl Comparison {
    /// The comparison of a member that has not caught up with these responses yet.
    #[must_use]
    pub fn new(local: LocalHash, standing: Standing, responses: BTreeMap<u64, Response>) -> Self {
        Self { local, standing, responses, caught_up_at: None }
    }

    /// Records that a linearizable read, which began after the last response, has succeeded.
    pub fn record_read(&mut self, reader: &Reader) {
        self.caught_up_at = Some((reader.current_revision(), reader.compact_revision()));
    }

    /// Whether that read has succeeded, so that this member knows the voters.
    pub(crate) fn is_current(&self) -> bool {
        self.caught_up_at.is_some()
    }

    /// The result for the local member. One that cannot catch up may not know the voters, so no
    /// majority confirms or outvotes it.
    #[must_use]
    pub fn verdict(&self, cluster: &Cluster) -> Verdict {
        match tally(&self.local_data(), &self.votes(cluster), cluster) {
            Verdict::Confirmed if !self.is_current() => Verdict::Unknown,
            Verdict::Outvoted if !self.is_current() => Verdict::Disputed,
            verdict => verdict,
        }
    }

    /// The peers whose responses prove something, with their data.
    pub fn peer_data(&self) -> impl Iterator<Item = (u64, Data)> {
        self.responses.iter().filter_map(|(id, peer)| Some((*id, self.data_of(peer)?)))
    }

    /// The peers that have other data than this member.
    pub fn differing_peers(&self) -> impl Iterator<Item = (u64, Data)> {
        self.peer_data().filter(|(_, data)| *data != self.local_data())
    }

    /// Whether this is the local member, or one whose response proves something.
    #[must_use]
    pub fn has_voted(&self, id: u64, cluster: &Cluster) -> bool {
        id == cluster.local_id() || self.peer_data().any(|(peer, _)| peer == id)
    }

    /// The members whose data is not that of the majority. Without a majority, those whose data is
    /// not this member's.
    pub(crate) fn dissenters(&self, cluster: &Cluster) -> BTreeSet<u64> {
        let reference = self.majority(cluster).unwrap_or(self.local_data());
        let all = self.peer_data().chain([(cluster.local_id(), self.local_data())]);
        let dissenters = all.filter(|(_, data)| *data != reference).map(|(id, _)| id);
        dissenters.filter(|id| cluster.member(*id).is_some()).collect()
    }

    /// The members for which etcd's checks raise CORRUPT, or [`UNIDENTIFIED_MEMBER`] if it is not
    /// known who is wrong. Standbys and learners that have added themselves get no alarm, since it
    /// would stop all writes.
    // DIFF(etcd): in etcd every learner counts, and a leader that differs blames a follower.
    #[must_use]
    pub fn alarms(&self, cluster: &Cluster) -> Vec<u64> {
        let is_exempt = |id: u64| {
            let is_standby =
                self.responses.get(&id).is_some_and(|peer| peer.contact != Contact::Ordinary);
            let is_learner = cluster.member(id).is_some_and(|member| member.is_learner);
            is_learner && (is_standby || has_added_itself(id))
        };
        let ids = Vec::from_iter(self.dissenters(cluster).into_iter().filter(|id| !is_exempt(*id)));
        let is_known =
            self.majority(cluster).is_some() || ids.iter().all(|id| self.is_outvoted(*id));
        if is_known { ids } else { vec![UNIDENTIFIED_MEMBER] }
    }

    /// Whether a majority has this member's hash, and that hash cannot change.
    pub(crate) fn has_lasting_majority(&self, cluster: &Cluster) -> bool {
        self.is_current()
            && !self.local.is_ambiguous
            && self.majority(cluster) == Some(self.local_data())
    }

    pub(crate) fn opponents(&self, cluster: &Cluster) -> BTreeSet<u64> {
        tally::opponents(&self.local_data(), &self.votes(cluster), cluster)
    }

    /// Whether a peer is shown not to be an opponent.
    pub(crate) fn clears(&self, id: u64, cluster: &Cluster) -> bool {
        let agrees = self.peer_data().any(|peer| peer == (id, self.local_data()));
        self.is_outvoted(id) || (agrees && !self.opponents(cluster).contains(&id))
    }

    /// Whether waiting cannot decide a tie: the opponents have found no flaw in their own data, and
    /// no running voter still owes its hash.
    pub(crate) fn is_deadlocked(&self, cluster: &Cluster) -> bool {
        let opponents = self.opponents(cluster);
        let standings = || opponents.iter().map(|id| self.responses[id].standing);
        let mut voters = cluster.voters().filter_map(|voter| self.responses.get(&voter.id));
        standings().any(Standing::is_tied)
            || (standings().all(Standing::is_objecting)
                && voters.all(|peer| self.data_of(peer).is_some()))
    }

    /// The vote of the local member. It counts for the member itself even if that was outvoted, so
    /// that a repaired member can be confirmed.
    pub(crate) fn local_vote<T>(&self, data: T) -> Vote<T> {
        let standing = if self.standing.is_copy() { Standing::Copied } else { Standing::Sound };
        Vote { data: Some(data), standing, is_audited: false }
    }

    fn votes(&self, cluster: &Cluster) -> Votes<Data> {
        let peers = self.responses.iter().map(|(id, peer)| (*id, peer.vote(self.data_of(peer))));
        peers.chain([(cluster.local_id(), self.local_vote(self.local_data()))]).collect()
    }

    fn majority(&self, cluster: &Cluster) -> Option<Data> {
        tally::majority(&self.local_data(), &self.votes(cluster), cluster).copied()
    }

    fn is_outvoted(&self, id: u64) -> bool {
        self.responses.get(&id).is_some_and(|peer| peer.standing == Standing::Outvoted)
    }

    fn local_data(&self) -> Data {
        Data::Hash(self.local.hash.hash)
    }

    fn data_of(&self, peer: &Response) -> Option<Data> {
        let hash = peer.hash?;
        let local = to_hash(self.local.hash);
        if let Some((revision, compact_revision)) = self.caught_up_at {
            // A store that was never compacted has -1 or 0.
            let compacted = match hash {
                PeerHash::Known(hash) => hash.compact_revision,
                PeerHash::Compacted => local.revision,
                PeerHash::Future => 0,
            };
            if peer.revision > Some(revision) || compacted > compact_revision.max(0) {
                return Some(Data::Ahead);
            }
        }
        match hash {
            PeerHash::Known(hash) if local.is_comparable(to_hash(hash)) => {
                let is_evidence = hash.hash == local.value || !self.local.is_ambiguous;
                is_evidence.then_some(Data::Hash(hash.hash))
            }
            PeerHash::Future if peer.is_current => Some(Data::Behind),
            PeerHash::Known(_) | PeerHash::Future | PeerHash::Compacted => None,
        }
    }
}

/// A store's hash in the form that [`cluster::hashes`] compares.
pub(crate) fn to_hash(hash: KvHash) -> Hash {
    Hash { value: hash.hash, compact_revision: hash.compact_revision, revision: hash.revision }
}
