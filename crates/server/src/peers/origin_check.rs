//! Rejects the messages of members that began with other data, and logs why; see
//! [`replica::origin`].

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use cluster::hex;
use parking_lot::Mutex;
use replica::origin::{Fingerprint, Origin};
use tracing::error;

/// How often the error is repeated.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Compares this member's origin with those of its peers.
pub(crate) struct OriginCheck {
    origin: Origin,
    /// The handshake of a member without self-healing, which never changes.
    plain_introduction: Bytes,
    logged_at: Mutex<Option<Instant>>,
}

impl OriginCheck {
    pub(crate) fn new(origin: Origin) -> Self {
        Self { origin, plain_introduction: origin.introduction(&[]), logged_at: Mutex::default() }
    }

    /// The handshake, which includes the `history` of self-healing.
    pub(crate) fn introduction(&self, history: Option<Bytes>) -> Bytes {
        match history {
            Some(history) => self.origin.introduction(&history),
            None => self.plain_introduction.clone(),
        }
    }

    /// Whether Raft may receive the messages of the member `from`, which has sent this handshake.
    pub(crate) fn admits(&self, state: &rpc::State, from: u64, introduction: &[u8]) -> bool {
        let applied = state.applied.load(Ordering::Relaxed);
        let Some(remote) = self.origin.conflict(applied, introduction) else { return true };
        let mut logged_at = self.logged_at.lock();
        if logged_at.is_none_or(|time| time.elapsed() >= LOG_INTERVAL) {
            *logged_at = Some(Instant::now());
            error!(
                "local-member-id" = hex(state.member_id),
                "local-member-data" = describe(self.origin.data),
                "remote-peer-id" = hex(from),
                "remote-peer-data" = describe(remote),
                advice = "restore all members from the same snapshot or backup revision, with the same flags. If the others already serve, remove this member, and add it again with an empty data directory",
                "rejected a member that began with different data"
            );
        }
        false
    }
}

fn describe(data: Fingerprint) -> String {
    if data == Fingerprint::EMPTY {
        return "not restored".to_owned();
    }
    format!("restored at revision {}, with checksum {:08x}", data.revision, data.checksum)
}
