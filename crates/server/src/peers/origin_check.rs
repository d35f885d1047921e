//! Rejects the messages of members that began with other data, and logs why; see
//! [`datadir::origin`].

use std::io;
use std::time::{Duration, Instant};

use bytes::Bytes;
use cluster::hex;
use datadir::DataDir;
use datadir::origin::Origin;
use parking_lot::{Mutex, RwLock};
use platform::{Disk, Throttle};
use tracing::error;

/// How often the error is repeated.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Compares this member's origin with those of its peers.
pub(crate) struct OriginCheck {
    /// The origin if it is known, with the handshake of a member without self-healing.
    known: RwLock<Option<(Origin, Bytes)>>,
    log_throttle: Mutex<Throttle<Instant>>,
}

impl OriginCheck {
    pub(crate) fn new(origin: Option<Origin>) -> Self {
        let known = RwLock::new(origin.map(|origin| (origin, origin.introduction(&[]))));
        Self { known, log_throttle: Mutex::new(Throttle::new(LOG_INTERVAL)) }
    }

    fn origin(&self) -> Option<Origin> {
        self.known.read().as_ref().map(|(origin, _)| *origin)
    }

    /// The handshake, which includes the `history` of self-healing.
    pub(crate) fn introduction(&self, history: Option<Bytes>) -> Bytes {
        match (&*self.known.read(), history) {
            (Some((origin, _)), Some(history)) => origin.introduction(&history),
            (Some((_, plain_introduction)), None) => plain_introduction.clone(),
            (None, history) => history.unwrap_or_default(),
        }
    }

    /// See [`Origin::survives_snapshot`].
    pub(crate) fn accept_snapshot<D: Disk>(
        &self,
        files: &DataDir<D>,
        introduction: &[u8],
    ) -> io::Result<()> {
        if !Origin::survives_snapshot(files, introduction)? {
            *self.known.write() = None;
        }
        Ok(())
    }

    /// Whether Raft may receive the messages of the member `from`, which has sent this handshake.
    pub(crate) fn admits(&self, local_id: u64, from: u64, introduction: &[u8]) -> bool {
        let Some(local) = self.origin() else { return true };
        let Some(remote) = local.conflict(introduction) else { return true };
        if self.log_throttle.lock().is_due(Instant::now()) {
            error!(
                "local-member-id" = hex(local_id),
                "local-member-data" = describe(local),
                "remote-peer-id" = hex(from),
                "remote-peer-data" = describe(remote),
                advice = advice(local, remote, from),
                "rejected a member that began with different data"
            );
        }
        false
    }
}

/// Says which member is not restored, as far as the two origins show it. They do not show which of
/// the two belongs to a majority.
fn advice(local: Origin, remote: Origin, remote_id: u64) -> String {
    let cause = if local == Origin::EMPTY {
        "this member is not restored".to_owned()
    } else if remote == Origin::EMPTY {
        format!("the member {} is not restored", hex(remote_id))
    } else {
        "the two members were restored from different data".to_owned()
    };
    format!(
        "{cause}. Keep the members that have a leader, and remove the other one and add it again with an empty data directory. Only if the whole cluster is to return to a snapshot, which discards its later writes, stop all members, and restore them from that snapshot with the same flags and the same etcdutl"
    )
}

fn describe(data: Origin) -> String {
    if data == Origin::EMPTY {
        return "not restored".to_owned();
    }
    format!("restored at revision {}, with checksum {:08x}", data.revision, data.checksum)
}
