//! Resumes a transfer whose connection broke. DIFF(etcd): etcd starts again from the first byte.
//!
//! ```text
//! POST /raft/snapshot          id, size           the message and the database, as etcd expects them; the connection breaks
//! GET  /raft/snapshot/resume   id, size           the response has the offset: how many bytes the receiver has
//! POST /raft/snapshot/resume   id, size, offset   the message and the rest of the database
//! ```
//!
//! ID, size and offset are headers, which etcd ignores. It responds to the second request with 404,
//! and the sender gives up. The sender generates a new ID for each snapshot, and keeps the same
//! state of the database open until the transfer ends. The receiver continues a file only if ID,
//! size, offset and message all match, so it never joins two snapshots.

use std::hash::{BuildHasher, RandomState};
use std::io;
use std::time::{Duration, Instant};

use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use parking_lot::Mutex;

use super::save::PartialSnapshot;
use crate::client::Call;
use crate::headers;
use crate::peer::Peer;
use crate::url::PeerUrl;

pub(crate) const PATH: &str = api::http::PeerEndpoint::ResumeSnapshot.path();
const ID_HEADER: HeaderName = HeaderName::from_static("x-snapshot-id");
const SIZE_HEADER: HeaderName = HeaderName::from_static("x-snapshot-size");
pub(crate) const OFFSET: HeaderName = HeaderName::from_static("x-snapshot-offset");

/// How long the sender tries to resume without making progress. The leader can't compact its Raft
/// log meanwhile.
const RESUME_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// How long the receiver keeps a partial file. The sender may notice a broken connection much later
/// than the receiver.
pub(super) const PARTIAL_RETENTION: Duration = Duration::from_secs(120);

/// Identifies the sending of one snapshot, over any number of connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Transfer {
    id: u64,
    /// The size of the database in bytes.
    pub(super) size: u64,
}

/// The state of a transfer on the receiver.
pub(crate) enum TransferState {
    Unknown,
    /// It has not noticed yet that the connection broke.
    Busy,
    /// It has this many bytes.
    At(u64),
}

/// The transfer that the receiver began last. No other can be resumed, so at most one partial file
/// waits on the disk. Files that the methods return are the caller's to continue or to remove.
#[derive(Default)]
pub(crate) struct LatestTransfer(Mutex<LatestTransferState>);

#[derive(Default)]
struct LatestTransferState {
    transfer: Option<Transfer>,
    /// The file of `transfer` while it has no connection, and since when.
    suspended: Option<(PartialSnapshot, Instant)>,
}

impl Transfer {
    pub(super) fn new(size: u64) -> Self {
        // Each `RandomState` has different keys, seeded by the OS.
        Self { id: RandomState::new().hash_one(size), size }
    }

    pub(crate) fn from_headers(headers: &HeaderMap) -> Option<Self> {
        Some(Self {
            id: parse_u64_header(headers, &ID_HEADER)?,
            size: parse_u64_header(headers, &SIZE_HEADER)?,
        })
    }

    pub(super) fn headers(self) -> [(HeaderName, HeaderValue); 2] {
        [(ID_HEADER, self.id.into()), (SIZE_HEADER, self.size.into())]
    }
}

pub(super) fn parse_u64_header(headers: &HeaderMap, name: &HeaderName) -> Option<u64> {
    headers::text(headers, name).parse().ok()
}

impl LatestTransfer {
    /// Records a new transfer; `None` if it can't be resumed. Returns the file of the previous one.
    pub(super) fn start(&self, transfer: Option<Transfer>) -> Option<PartialSnapshot> {
        let previous = std::mem::replace(
            &mut *self.0.lock(),
            LatestTransferState { transfer, suspended: None },
        );
        previous.suspended.map(|(partial, _)| partial)
    }

    /// Records that a transfer has succeeded, or has failed permanently.
    pub(super) fn finish(&self, transfer: Option<Transfer>) {
        self.0.lock().transfer.take_if(|latest| Some(*latest) == transfer);
    }

    /// Keeps the file of a transfer whose connection broke, or returns it if the transfer can't be
    /// resumed.
    pub(super) fn suspend(
        &self,
        transfer: Option<Transfer>,
        partial: PartialSnapshot,
    ) -> Option<PartialSnapshot> {
        let mut slot = self.0.lock();
        if transfer.is_none() || slot.transfer != transfer || slot.suspended.is_some() {
            return Some(partial);
        }
        slot.suspended = Some((partial, Instant::now()));
        None
    }

    /// Takes the suspended file if `predicate` says so, given the file and how long it has waited.
    pub(super) fn take_if(
        &self,
        predicate: impl FnOnce(&PartialSnapshot, Duration) -> bool,
    ) -> Option<PartialSnapshot> {
        let suspended =
            self.0.lock().suspended.take_if(|(partial, since)| predicate(partial, since.elapsed()));
        suspended.map(|(partial, _)| partial)
    }

    pub(crate) fn state_of(&self, transfer: Transfer) -> TransferState {
        let slot = self.0.lock();
        match &slot.suspended {
            _ if slot.transfer != Some(transfer) => TransferState::Unknown,
            Some((partial, _)) => TransferState::At(partial.len()),
            None => TransferState::Busy,
        }
    }
}

/// Queries the receiver for the resume offset until it responds. `None` if the transfer can't be
/// resumed.
pub(super) async fn find_offset(
    peer: &Peer,
    transfer: Transfer,
    stalled_since: Instant,
) -> Option<u64> {
    while stalled_since.elapsed() < RESUME_TIMEOUT {
        tokio::time::sleep(RETRY_INTERVAL).await;
        let url = peer.url_picker.pick();
        match query_state(peer, url.clone(), transfer).await {
            Ok(TransferState::At(offset)) if offset <= transfer.size => return Some(offset),
            Ok(TransferState::At(_) | TransferState::Unknown) => return None,
            Ok(TransferState::Busy) => {}
            // The receiver's process has exited, and its next startup removes the partial file.
            Err(err) if err.kind() == io::ErrorKind::ConnectionRefused => return None,
            Err(_) => peer.url_picker.unreachable(&url),
        }
    }
    None
}

async fn query_state(peer: &Peer, url: PeerUrl, transfer: Transfer) -> io::Result<TransferState> {
    let config = peer.config();
    let mut request_headers = HeaderMap::from_iter(transfer.headers());
    headers::identify(config, &mut request_headers);
    let timeout = config.dial_timeout.saturating_add(config.read_timeout);
    let mut call = Call::get(url, PATH, timeout).with_tls(config.tls.as_ref());
    call.headers.extend(request_headers.iter().map(|(name, value)| (name.clone(), value.clone())));
    let response = call.send().await?;
    Ok(match parse_u64_header(&response.headers, &OFFSET) {
        Some(offset) => TransferState::At(offset),
        None if response.status == StatusCode::CONFLICT => TransferState::Busy,
        None => TransferState::Unknown,
    })
}
