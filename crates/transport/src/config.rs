//! The settings of a transport.

use std::time::Duration;

use crate::incoming::{MinThroughput, ReadTimeouts};
use crate::secure::Tls;

/// The default of `--raft-read-timeout` and `--raft-write-timeout`, as in etcd: a connection that
/// makes no progress for this long is aborted.
pub const DEFAULT_IO_TIMEOUT: Duration = Duration::from_secs(5);

/// The identity of this member, and the settings of its transport.
#[derive(Clone, Debug)]
pub struct Config {
    /// The member's ID.
    pub id: u64,
    /// The cluster's ID.
    pub cluster_id: u64,
    /// The peer URLs that this member advertises.
    pub urls: Vec<String>,
    /// The server's version, like `3.7.5`.
    pub version: String,
    /// The timeout for opening a connection; etcd uses one second plus the election timeout. The
    /// TLS handshake has as much time again, and at least ten seconds.
    pub dial_timeout: Duration,
    /// How long a stream, or the body of a request, may be idle before it is aborted. Heartbeats
    /// are sent on idle streams at a third of this interval.
    pub read_timeout: Duration,
    /// How long a write may wait for the other side to read.
    pub write_timeout: Duration,
    /// The minimum throughput of request and response bodies. Streams have no such limit.
    pub pace: MinThroughput,
    /// TLS, for URLs that need it.
    pub tls: Option<Tls>,
}

impl Config {
    pub(crate) const fn read_timeouts(&self) -> ReadTimeouts {
        ReadTimeouts { idle_timeout: self.read_timeout, min_throughput: self.pace }
    }
}
