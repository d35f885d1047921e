//! What a standby says about itself.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::takeover::Plan;
use crate::{Member, hex};

/// The state of a member with `--standby`, as its page shows it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// Its id.
    #[serde(with = "hex_id")]
    pub id: u64,
    /// The id of its cluster.
    #[serde(with = "hex_id")]
    pub cluster_id: u64,
    /// The index of the last entry that it has applied.
    pub applied: u64,
    /// The revision of its store.
    pub revision: i64,
    /// See [`Lag::age`](super::Lag::age).
    pub age: Option<Duration>,
    /// See [`Lag::revisions`](super::Lag::revisions).
    pub revisions_behind: Option<u64>,
    /// Whether it has just completed a linearizable read.
    pub has_quorum: bool,
    /// Whether its data is known to be damaged.
    pub is_damaged: bool,
    /// Whether any member has an alarm.
    pub has_alarm: bool,
    /// The members, and how each has just answered it.
    pub members: Vec<Seat>,
    /// The takeover that has made its cluster, if it took part.
    pub takeover: Option<Plan>,
}

impl Report {
    /// The entry of a member in this one's list.
    #[must_use]
    pub fn seat(&self, id: u64) -> Option<&Seat> {
        self.members.iter().find(|seat| seat.id == id)
    }

    /// The member's name, or else its id.
    #[must_use]
    pub fn name(&self) -> String {
        self.seat(self.id).map_or_else(|| hex(self.id), Seat::to_string)
    }
}

/// A member in a list. It is displayed as its name, or else its id.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seat {
    /// Its id.
    #[serde(with = "hex_id")]
    pub id: u64,
    /// Its name; empty if it has never started.
    pub name: String,
    /// Where other members reach it.
    pub peer_urls: Vec<String>,
    /// Where clients reach it.
    pub client_urls: Vec<String>,
    /// Whether it has no vote.
    pub is_learner: bool,
    /// How its peer port has answered.
    pub contact: Contact,
}

impl Seat {
    pub(super) fn is_called(&self, name: &str) -> bool {
        name == self.to_string() || name == hex(self.id)
    }
}

impl From<Member> for Seat {
    fn from(Member { id, peer_urls, is_learner, name, client_urls }: Member) -> Self {
        Self { id, name, peer_urls, client_urls, is_learner, contact: Contact::Silent }
    }
}

impl From<Seat> for Member {
    fn from(Seat { id, name, peer_urls, client_urls, is_learner, .. }: Seat) -> Self {
        Self { id, peer_urls, is_learner, name, client_urls }
    }
}

impl fmt::Display for Seat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.name.is_empty() { write!(f, "{:x}", self.id) } else { f.write_str(&self.name) }
    }
}

/// What answers at the peer URLs of a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Contact {
    /// Nothing.
    #[default]
    Silent,
    /// A member without `--standby`.
    Ordinary,
    /// A member with `--standby`, in the cluster with this id.
    Standby(#[serde(with = "hex_id")] u64),
    /// A member with `--standby` that is deciding about a takeover, or has accepted one.
    Busy,
}

impl Contact {
    /// The header with which a member answers in this way.
    #[must_use]
    pub fn to_header(self) -> Option<String> {
        match self {
            Self::Silent | Self::Ordinary => None,
            Self::Standby(cluster_id) => Some(hex(cluster_id)),
            Self::Busy => Some("busy".to_owned()),
        }
    }

    /// Reads the header of an answer. One that is not understood holds a takeover up.
    #[must_use]
    pub fn from_header(header: Option<&[u8]>) -> Self {
        let Some(header) = header else { return Self::Ordinary };
        u64::from_str_radix(&String::from_utf8_lossy(header), 16).map_or(Self::Busy, Self::Standby)
    }
}

/// Ids are hexadecimal texts, because many readers of JSON round numbers of 64 bits.
pub(super) mod hex_id {
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(crate) fn serialize<S: Serializer>(id: &u64, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&crate::hex(*id))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
        u64::from_str_radix(&String::deserialize(deserializer)?, 16).map_err(Error::custom)
    }
}
