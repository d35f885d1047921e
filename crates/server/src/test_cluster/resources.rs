//! What a test cluster reserves before its members start: ports and file descriptors.

use std::io;
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::net::TcpSocket;

use crate::{LaunchError, Url};

/// The descriptors of a member, with those for a few clients and for its WAL segments.
const MEMBER_DESCRIPTORS: u64 = 30;
/// The descriptors of a member's connections to one other member.
const PEER_DESCRIPTORS: u64 = 10;

/// The descriptors of all test clusters. It is static because their limit is that of the process.
static RESERVED_DESCRIPTORS: AtomicU64 = AtomicU64::new(0);

/// A port that stays bound, so that the system gives it to no other socket while its member is not
/// running. It never listens.
#[derive(Debug)]
pub(super) struct Port {
    _socket: TcpSocket,
    /// The URL of the port on the loopback address.
    pub(super) url: Url,
}

impl Port {
    pub(super) fn reserve() -> Result<Self, LaunchError> {
        Self::bind().map_err(|err| LaunchError::Resources(format!("cannot reserve a port: {err}")))
    }

    fn bind() -> io::Result<Self> {
        let socket = TcpSocket::new_v4()?;
        // On macOS, a listener can share the port only if its address is more specific.
        socket.bind((Ipv4Addr::UNSPECIFIED, 0).into())?;
        // This lets the member listen. It is set after binding, so that the port is an unused one.
        socket.set_reuseaddr(true)?;
        let url = format!("http://127.0.0.1:{}", socket.local_addr()?.port());
        Ok(Self { _socket: socket, url: Url::parse(&url).expect("a valid URL") })
    }
}

/// A cluster's share of the descriptor limit.
///
/// A running member that cannot open a file ends the process, with all its tests. So the clusters
/// together get three quarters of the limit, and one that does not fit is not started.
#[derive(Debug)]
pub(super) struct Descriptors(u64);

impl Descriptors {
    pub(super) fn reserve(members: u64) -> Result<Self, LaunchError> {
        let needed = members * (MEMBER_DESCRIPTORS + PEER_DESCRIPTORS * (members - 1));
        let limit = platform::Limits::read().open_files.unwrap_or(u64::MAX);
        let add = |reserved| Some(reserved + needed).filter(|sum| *sum <= limit / 4 * 3);
        match RESERVED_DESCRIPTORS.try_update(Ordering::Relaxed, Ordering::Relaxed, add) {
            Ok(_) => Ok(Self(needed)),
            Err(reserved) => Err(LaunchError::Resources(format!(
                "the limit of {limit} file descriptors is too low: this test cluster needs {needed}, the running ones have {reserved}, and a quarter is left to the tests. Raise it with `ulimit -n`, or run fewer tests at once with --test-threads"
            ))),
        }
    }
}

impl Drop for Descriptors {
    fn drop(&mut self) {
        RESERVED_DESCRIPTORS.fetch_sub(self.0, Ordering::Relaxed);
    }
}
