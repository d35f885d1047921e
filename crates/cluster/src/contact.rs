//! A member's role, as reported by `/version` on its peer port.

use serde::{Deserialize, Serialize};

use crate::{hex, hex_id};

/// What responds at the peer URLs of a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Contact {
    /// Nothing.
    #[default]
    Silent,
    /// A member without `--standby`.
    Ordinary,
    /// A member with `--standby`, in the cluster with this ID.
    Standby(#[serde(with = "hex_id")] u64),
    /// A member with `--standby` that is deciding about a failover, or has accepted one.
    Busy,
}

impl Contact {
    /// The header with which a member responds in this way.
    #[must_use]
    pub fn to_header(self) -> Option<String> {
        match self {
            Self::Silent | Self::Ordinary => None,
            Self::Standby(cluster_id) => Some(hex(cluster_id)),
            Self::Busy => Some("busy".to_owned()),
        }
    }

    /// Parses the response header. An unknown value blocks a failover.
    #[must_use]
    pub fn from_header(header: Option<&[u8]>) -> Self {
        let Some(header) = header else { return Self::Ordinary };
        u64::from_str_radix(&String::from_utf8_lossy(header), 16).map_or(Self::Busy, Self::Standby)
    }
}
