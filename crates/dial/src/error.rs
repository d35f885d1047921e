//! Lookup errors, with the messages of Go's resolver.

use std::io;
use std::net::SocketAddr;

#[cfg(feature = "resolver")]
use crate::srv::SERVERS_VARIABLE;

/// Why a lookup failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The address is not `host:port`, for the given reason.
    #[error("address {0}: {1}")]
    Address(String, &'static str),
    /// [`SERVERS_VARIABLE`] has this entry, which is not an address.
    #[cfg(feature = "resolver")]
    #[error("{SERVERS_VARIABLE}: {0:?} is not an address like 10.0.0.2 or 127.0.0.1:8600")]
    Server(String),
    /// The name has no records, or no server responded.
    #[error("lookup {name}{}: {reason}", .server.map(|server| format!(" on {server}")).unwrap_or_default())]
    Lookup {
        /// The name that was looked up.
        name: String,
        /// The name server that was queried last.
        server: Option<SocketAddr>,
        /// What went wrong.
        reason: Reason,
    },
    /// The errors for the service with TLS and for the one without.
    #[error("dns lookup errors: {0} and {1}")]
    Both(Box<Self>, Box<Self>),
}

/// Why a name gave no records.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Reason {
    /// The name does not exist, or has no records of the type.
    #[error("no such host")]
    NotFound,
    /// The server responded with an error code, or with a message that is not valid.
    #[error("server misbehaving")]
    Misbehaving,
    /// The server is neither authoritative nor recursive.
    #[error("lame referral")]
    LameReferral,
    /// A record points to a name that is not a host name.
    #[error("DNS response contained records which contain invalid names")]
    InvalidTarget,
    /// The timeout of the caller or of `resolv.conf` has passed.
    #[error("i/o timeout")]
    Timeout,
    /// An error of the operating system.
    #[error("{0}")]
    System(String),
}

impl Error {
    /// A failed lookup that concerns no particular server.
    pub(crate) fn lookup(name: &str, reason: Reason) -> Self {
        Self::Lookup { name: name.to_owned(), server: None, reason }
    }

    /// The failed lookup within an error of [`crate::connect`], if that is its cause.
    #[must_use]
    pub fn within(error: &io::Error) -> Option<&Self> {
        error.get_ref()?.downcast_ref()
    }
}

impl From<Error> for io::Error {
    /// The kind is never `ConnectionRefused`, even if a name server refused: callers take that kind
    /// as proof that the host itself has responded.
    fn from(error: Error) -> Self {
        match error {
            Error::Lookup { reason: Reason::Timeout, .. } => {
                Self::new(io::ErrorKind::TimedOut, error)
            }
            _ => Self::other(error),
        }
    }
}

impl From<&io::Error> for Reason {
    fn from(error: &io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::TimedOut => Self::Timeout,
            _ => Self::System(gotext::os_error(error)),
        }
    }
}
