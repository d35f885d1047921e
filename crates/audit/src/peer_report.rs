//! What a peer reports about its data, and whether that data contains this member's.

use apply::TablesHash;
use cluster::Cluster;
use known_bugs::known_bug;
use mvcc::KvHash;
use serde::{Deserialize, Serialize};

use crate::comparison::to_hash;
use crate::{History, PeerHash, Response};

/// The status report of a member with self-healing. etcd has no such endpoint.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerReport {
    /// The last index that it has applied.
    pub index: u64,
    /// The terms up to there.
    pub history: History,
    /// Whether its last audit found no fault in its data.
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
    /// replacement.
    #[must_use]
    pub fn keeps_place_of(&self, cluster: &Cluster) -> bool {
        if known_bug!("heal-ignores-returned-volume") {
            return false;
        }
        let local = cluster.member(cluster.local_id());
        local.is_some_and(|local| self.history.reservation_for(&local.peer_urls).is_some())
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

    pub(super) fn serialize<S: Serializer>(
        tables: &Option<TablesHash>,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        tables.map(|tables| (tables.hash, tables.since, tables.until)).serialize(to)
    }

    pub(super) fn deserialize<'a, D: Deserializer<'a>>(
        from: D,
    ) -> Result<Option<TablesHash>, D::Error> {
        let numbers = Option::deserialize(from)?;
        Ok(numbers.map(|(hash, since, until)| TablesHash { hash, since, until }))
    }
}

impl Response {
    /// See [`PeerReport::repairs`].
    #[must_use]
    pub fn repairs(&self) -> bool {
        self.report.as_ref().is_some_and(|report| report.repairs)
    }

    /// Whether the peer reports a history that contradicts this one.
    #[must_use]
    pub fn conflicts_with(&self, history: &History) -> bool {
        self.report.as_ref().is_some_and(|peer| peer.history.conflicts_with(history))
    }
}

/// How the data of another member relates to this member's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    /// It has applied every change that this member holds.
    Contains,
    /// This member holds changes that it has never had: this member is ahead, or of another origin.
    Differs,
    /// There is no proof of either.
    Unknown,
}

/// What is known about this member's data when it is compared.
#[derive(Clone, Copy, Debug)]
pub struct LocalState<'a> {
    /// The last index that it has applied.
    pub index: u64,
    /// The terms up to there.
    pub history: &'a History,
    /// The hash at its newest revision, if the database can be read.
    pub hash: Option<KvHash>,
    /// Whether the data was built from an empty store in this cluster, or a majority has confirmed
    /// it. The same log applied to two different backups gives different data, so without this the
    /// log proves nothing.
    pub has_known_origin: bool,
    /// The relation to a member that is not behind, if the histories cannot be compared.
    pub default_relation: Relation,
}

impl LocalState<'_> {
    /// How the data of a peer relates to this.
    #[must_use]
    pub fn relation(&self, peer: &Response) -> Relation {
        let report = peer.report.as_ref();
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
    #[must_use]
    pub fn is_contradicted_by(&self, peer: &Response) -> bool {
        let (Some(local), Some(PeerHash::Known(remote))) = (self.hash, peer.hash) else {
            return false;
        };
        to_hash(local).contradicts(to_hash(remote))
    }
}
