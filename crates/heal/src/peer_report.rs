//! What a peer reports about its data, and whether that data contains this member's.

use apply::TablesHash;
use cluster::Cluster;
use known_bugs::known_bug;
use mvcc::KvHash;
use replica::comparison::{PeerHash, to_hash};
use serde::{Deserialize, Serialize};

use crate::History;

/// The status report of a member with self-healing. etcd has no such endpoint.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerReport {
    /// The last index that it has applied.
    pub index: u64,
    /// The terms up to there.
    pub history: History,
    /// Whether its last hash check found no fault in its data.
    pub is_sound: bool,
    /// The hash of its leases, users and roles.
    #[serde(with = "tables")]
    pub tables: Option<TablesHash>,
    /// Whether it gives its data to corrupted members, and rejects the messages of other histories.
    /// A dry run does neither.
    pub repairs: bool,
}

impl PeerReport {
    /// Whether the local member of `cluster` has removed itself, and its slot is reserved for its
    /// successor.
    #[must_use]
    pub fn keeps_place_of(&self, cluster: &Cluster) -> bool {
        if known_bug!("heal-ignores-returned-volume") {
            return false;
        }
        let local = cluster.member(cluster.local_id());
        local.is_some_and(|local| self.history.reservations.find(&local.peer_urls).is_some())
    }

    /// Encodes the response body for peers.
    #[must_use]
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("numbers and lists can be written")
    }

    /// Decodes a peer's response body.
    #[must_use]
    pub fn from_json(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}

/// A [`TablesHash`] as an array of its three numbers.
mod tables {
    use apply::TablesHash;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(crate) fn serialize<S: Serializer>(
        tables: &Option<TablesHash>,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        tables.map(|tables| (tables.hash, tables.since, tables.until)).serialize(to)
    }

    pub(crate) fn deserialize<'a, D: Deserializer<'a>>(
        from: D,
    ) -> Result<Option<TablesHash>, D::Error> {
        let numbers = Option::deserialize(from)?;
        Ok(numbers.map(|(hash, since, until)| TablesHash { hash, since, until }))
    }
}

/// A peer's responses, in the order in which they must be requested.
#[derive(Clone, Debug, Default)]
pub struct PeerResponses {
    /// Whether it has completed a linearizable read, so that it has applied all that its cluster
    /// has committed.
    pub is_current: bool,
    /// `None` if it runs without self-healing. A peer that fails this request is not counted.
    pub peer_report: Option<PeerReport>,
    /// Its response for the revision that this member has reached; `None` if that has failed.
    pub hash: Option<PeerHash>,
}

impl PeerResponses {
    /// See [`PeerReport::repairs`].
    pub(crate) fn repairs(&self) -> bool {
        self.peer_report.as_ref().is_some_and(|report| report.repairs)
    }

    pub(crate) fn conflicts_with(&self, history: &History) -> bool {
        self.peer_report.as_ref().is_some_and(|peer| peer.history.conflicts_with(history))
    }

    /// Whether it has this hash for the revision that this member has reached.
    pub(crate) fn has_hash(&self, hash: Option<KvHash>) -> bool {
        hash.is_some() && self.hash == hash.map(PeerHash::Known)
    }

    /// Whether it has given any hash for the revision that this member has reached.
    pub(crate) fn has_any_hash(&self) -> bool {
        matches!(self.hash, Some(PeerHash::Known(_)))
    }

    /// See [`PeerReport::is_sound`]. A member without self-healing counts as healthy.
    pub(crate) fn is_healthy(&self) -> bool {
        self.peer_report.as_ref().is_none_or(|report| report.is_sound)
    }
}

/// How the data of another member relates to this member's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Relation {
    /// It has applied every change that this member holds.
    Contains,
    /// This member holds changes that it has never had: this member is ahead, or of another origin.
    Differs,
    /// There is no proof of either.
    Unknown,
}

/// What is known about this member's data when it is compared.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LocalState<'a> {
    pub(crate) index: u64,
    pub(crate) history: &'a History,
    /// The hash at its newest revision, if the database can be read.
    pub(crate) hash: Option<KvHash>,
    /// Whether the data was built from an empty store in this cluster, or a majority has confirmed
    /// it. The same log applied to two different backups gives different data, so without this the
    /// log proves nothing.
    pub(crate) has_known_origin: bool,
    /// The relation to a member that is not behind, if the histories cannot be compared.
    pub(crate) default_relation: Relation,
}

impl LocalState<'_> {
    pub(crate) fn relation(&self, peer: &PeerResponses) -> Relation {
        let report = peer.peer_report.as_ref();
        let lacks_revision = peer.hash == Some(PeerHash::Future);
        let is_behind = lacks_revision || report.is_some_and(|report| report.index < self.index);
        if known_bug!("heal-drops-newer-data") && is_behind {
            return Relation::Contains;
        }
        if known_bug!("heal-counts-foreign-hashes") && !is_behind {
            return Relation::Contains;
        }
        if peer.conflicts_with(self.history) {
            return Relation::Differs;
        }
        if is_behind {
            return if peer.is_current { Relation::Differs } else { Relation::Unknown };
        }
        if peer.has_hash(self.hash) {
            return Relation::Contains;
        }
        if peer.hash.is_none() {
            return Relation::Unknown;
        }
        let shares_a_term =
            report.is_some_and(|report| report.history.shares_a_term_with(self.history));
        let relation = if shares_a_term { Relation::Contains } else { self.default_relation };
        // An unknown origin voids a proof, but not the evidence against one.
        if relation == Relation::Contains && !self.has_known_origin {
            return Relation::Unknown;
        }
        relation
    }

    /// Whether the peer has a different hash over the same revisions.
    pub(crate) fn is_contradicted_by(&self, peer: &PeerResponses) -> bool {
        let (Some(local), Some(PeerHash::Known(remote))) = (self.hash, peer.hash) else {
            return false;
        };
        to_hash(local).contradicts(to_hash(remote))
    }
}
