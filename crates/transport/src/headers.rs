//! The headers by which members identify themselves, and the checks of these headers.

use std::fmt;
use std::time::Instant;

use cluster::Version;
use http::{HeaderMap, HeaderName, HeaderValue};
use tracing::warn;

use crate::Config;
use crate::hex;
use crate::mismatch::{Mismatch, MismatchLogLimiter};

pub(crate) const SERVER_FROM: HeaderName = HeaderName::from_static("x-server-from");
pub(crate) const SERVER_VERSION: HeaderName = HeaderName::from_static("x-server-version");
pub(crate) const MIN_CLUSTER_VERSION: HeaderName = HeaderName::from_static("x-min-cluster-version");
pub(crate) const CLUSTER_ID: HeaderName = HeaderName::from_static("x-etcd-cluster-id");
pub(crate) const RAFT_TO: HeaderName = HeaderName::from_static("x-raft-to");
pub(crate) const PEER_URLS: HeaderName = HeaderName::from_static("x-peerurls");
/// The handshake metadata ([`Owner::introduction`](crate::Owner::introduction)) in a request with
/// a message or a snapshot, in Base64.
pub(crate) const HANDSHAKE_METADATA: HeaderName = HeaderName::from_static("x-quorate-introduction");

/// The version that is assumed for a member that sends none, as releases before 2.1 do.
const DEFAULT_VERSION: Version = Version::new(2, 0, 0);
/// The first version that has both streams.
const STREAMS_SINCE: Version = Version::new(2, 1, 0);

pub(crate) const INCOMPATIBLE_VERSION: &str = "incompatible version";
pub(crate) const CLUSTER_ID_MISMATCH: &str = "cluster ID mismatch";

/// Why a request is rejected before it is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Incompatible {
    Version,
    Cluster,
}

impl fmt::Display for Incompatible {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Version => INCOMPATIBLE_VERSION,
            Self::Cluster => CLUSTER_ID_MISMATCH,
        })
    }
}

/// Why another member rejects a request from this one, with etcd's error messages.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RejectedByPeer {
    #[error("the member has been permanently removed from the cluster")]
    Removed,
    #[error("{INCOMPATIBLE_VERSION}")]
    IncompatibleVersion,
    #[error("{CLUSTER_ID_MISMATCH}")]
    ClusterIdMismatch,
    #[error("unhandled error {0:?} when precondition failed")]
    PreconditionFailed(String),
}

impl RejectedByPeer {
    /// Reads the body of a response with the status "precondition failed".
    pub(crate) fn from_precondition(body: &[u8]) -> Self {
        let text = String::from_utf8_lossy(body);
        match text.trim_end_matches('\n') {
            INCOMPATIBLE_VERSION => Self::IncompatibleVersion,
            CLUSTER_ID_MISMATCH => Self::ClusterIdMismatch,
            _ => Self::PreconditionFailed(text.into_owned()),
        }
    }
}

/// A header's value as a string; empty if the request does not have the header.
pub(crate) fn text<'a>(headers: &'a HeaderMap, name: &HeaderName) -> &'a str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// Encodes the start line and headers of a request or response.
pub(crate) fn head(first_line: &str, headers: &HeaderMap) -> Vec<u8> {
    let mut head = format!("{first_line}\r\n").into_bytes();
    for (name, value) in headers {
        head.extend([name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"].concat());
    }
    head.extend_from_slice(b"\r\n");
    head
}

/// The items of all comma-separated headers called `name`.
pub(crate) fn items(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &[u8]> {
    let values = headers.get_all(name).into_iter();
    values.flat_map(|value| value.as_bytes().split(|byte| *byte == b',')).map(<[u8]>::trim_ascii)
}

/// Reads an ID as etcd writes it: hexadecimal.
pub(crate) fn parse_id(text: &str) -> Option<u64> {
    // Rust's parser would accept a sign.
    if !text.bytes().all(|b| b.is_ascii_hexdigit()) {
        return None;
    }
    u64::from_str_radix(text, 16).ok()
}

/// Sets the headers that every request to a Raft endpoint carries.
pub(crate) fn identify(config: &Config, headers: &mut HeaderMap) {
    let mut set = |name: HeaderName, text: &str| {
        if let Ok(value) = HeaderValue::from_str(text) {
            headers.insert(name, value);
        }
    };
    set(SERVER_FROM, &hex(config.id));
    set(SERVER_VERSION, &config.version);
    // DIFF(etcd): etcd sends 3.0.0. Older releases reject a request with this value, and so get no
    // entry that would crash them.
    set(MIN_CLUSTER_VERSION, &Version::PEER_MIN.to_string());
    set(CLUSTER_ID, &hex(config.cluster_id));
    set(PEER_URLS, &config.urls.join(","));
}

/// The sender's URLs, if it names any.
pub(crate) fn peer_urls(headers: &HeaderMap) -> Option<Vec<String>> {
    let urls = text(headers, &PEER_URLS);
    if urls.is_empty() { None } else { Some(urls.split(',').map(str::to_owned).collect()) }
}

/// The version in the header `name`; `None` if it is malformed.
fn version(headers: &HeaderMap, name: &HeaderName) -> Option<Version> {
    match text(headers, name) {
        "" => Some(DEFAULT_VERSION),
        text => Version::parse(text),
    }
}

/// Checks the sender of a request as etcd does: first its version, then its cluster.
pub(crate) fn check(
    config: &Config,
    mismatch_log_limiter: &MismatchLogLimiter,
    headers: &HeaderMap,
) -> Result<(), Incompatible> {
    let local_version = Version::parse(&config.version).unwrap_or_default();
    let remote_version = version(headers, &SERVER_VERSION);
    let remote_min_version = version(headers, &MIN_CLUSTER_VERSION);
    let is_remote_too_old =
        remote_version.is_none_or(|remote_version| remote_version.cluster() < Version::PEER_MIN);
    let is_local_too_old = remote_min_version
        .is_none_or(|remote_min_version| remote_min_version.cluster() > local_version.cluster());
    let mismatch = Mismatch::Request { sender: parse_id(text(headers, &SERVER_FROM)) };
    if is_remote_too_old || is_local_too_old {
        if !mismatch_log_limiter.try_acquire(mismatch, Instant::now()) {
            return Err(Incompatible::Version);
        }
        let remote = text(headers, &SERVER_FROM);
        let server_version =
            remote_version.map_or_else(String::new, |remote_version| remote_version.to_string());
        let side = if is_remote_too_old { "remote" } else { "local" };
        warn!(
            "local-member-id" = hex(config.id),
            "local-member-cluster-id" = hex(config.cluster_id),
            "local-member-server-version" = config.version,
            "local-member-server-minimum-cluster-version" = Version::PEER_MIN.to_string(),
            "remote-peer-server-name" = remote,
            "remote-peer-server-version" = server_version,
            "remote-peer-server-minimum-cluster-version" = text(headers, &MIN_CLUSTER_VERSION),
            error = format!(
                "{side} version is too low: remote[{remote}]={server_version}, local={}",
                config.version
            ),
            "failed version compatibility check"
        );
        return Err(Incompatible::Version);
    }
    let remote_cluster_id = text(headers, &CLUSTER_ID);
    if remote_cluster_id == hex(config.cluster_id) {
        return Ok(());
    }
    if mismatch_log_limiter.try_acquire(mismatch, Instant::now()) {
        warn!(
            "local-member-id" = hex(config.id),
            "local-member-cluster-id" = hex(config.cluster_id),
            "local-member-server-version" = config.version,
            "remote-peer-server-name" = text(headers, &SERVER_FROM),
            "remote-peer-server-version" = text(headers, &SERVER_VERSION),
            "remote-peer-cluster-id" = remote_cluster_id,
            "remote-peer-urls" = text(headers, &PEER_URLS),
            "request cluster ID mismatch"
        );
    }
    Err(Incompatible::Cluster)
}

/// Whether the server that sent these headers has the streams.
pub(crate) fn has_streams(headers: &HeaderMap) -> bool {
    version(headers, &SERVER_VERSION).is_some_and(|server| server.cluster() >= STREAMS_SINCE)
}
