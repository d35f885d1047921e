//! What `/version` on a peer port tells about the role of its member.

use serde::{Deserialize, Serialize};

use crate::{hex, hex_id};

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
