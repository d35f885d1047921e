//! Rejects the messages of members that began with other data, and logs why; see
//! [`replica::origin`].

use std::time::{Duration, Instant};

use bytes::Bytes;
use cluster::hex;
use parking_lot::Mutex;
use platform::Throttle;
use replica::origin::Origin;
use tracing::error;

/// How often the error is repeated.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Compares this member's origin with those of its peers.
pub(crate) struct OriginCheck {
    origin: Origin,
    /// The handshake of a member without self-healing, which never changes.
    plain_introduction: Bytes,
    log_throttle: Mutex<Throttle<Instant>>,
}

impl OriginCheck {
    pub(crate) fn new(origin: Origin) -> Self {
        let log_throttle = Mutex::new(Throttle::new(LOG_INTERVAL));
        Self { origin, plain_introduction: origin.introduction(&[]), log_throttle }
    }

    /// The handshake, which includes the `history` of self-healing.
    pub(crate) fn introduction(&self, history: Option<Bytes>) -> Bytes {
        match history {
            Some(history) => self.origin.introduction(&history),
            None => self.plain_introduction.clone(),
        }
    }

    /// Whether Raft may receive the messages of the member `from`, which has sent this handshake.
    pub(crate) fn admits(&self, local_id: u64, from: u64, introduction: &[u8]) -> bool {
        let Some(remote) = self.origin.conflict(introduction) else { return true };
        if self.log_throttle.lock().is_due(Instant::now()) {
            error!(
                "local-member-id" = hex(local_id),
                "local-member-data" = describe(self.origin),
                "remote-peer-id" = hex(from),
                "remote-peer-data" = describe(remote),
                advice = "all members must be restored from the same snapshot or backup revision, with the same flags. Stop the one whose data is wrong, move its data directory away, and restore it like the others. If it has served, remove it and add it again instead",
                "rejected a member that began with different data"
            );
        }
        false
    }
}

fn describe(data: Origin) -> String {
    if data == Origin::EMPTY {
        return "not restored".to_owned();
    }
    format!("restored at revision {}, with checksum {:08x}", data.revision, data.checksum)
}
