//! The initial corruption check, which runs before clients are served.

use std::fmt;
use std::time::Duration;

use cluster::{Cluster, hex};
use gotext::std_duration;
use mvcc::{KvHash, Reader};
use replica::to_hash;
use tracing::{error, info, warn};
use transport::Tls;

use super::hashes::{Peer, fetch_all, hash_of};
use crate::LaunchError;
use crate::peers::http_client::HashError;
use crate::shared::spawn::block_on;

/// Compares the data with that of the other members before clients are served. A member that is
/// unreachable, or that has other revisions, proves nothing.
pub(crate) fn check_at_start(
    reader: &Reader,
    cluster: &Cluster,
    timeout: Duration,
    tls: &Tls,
) -> Result<(), LaunchError> {
    let local_id = hex(cluster.local_id());
    let check_failed = |err: &dyn fmt::Display| {
        error!(error = %err, "checkInitialHashKV failed");
        LaunchError::Corrupt(err.to_string())
    };
    info!(
        "local-member-id" = local_id,
        timeout = std_duration(timeout),
        "starting initial corruption check"
    );
    let (local, _) = reader
        .hash_kv(0)
        .map_err(|err| check_failed(&format!("{local_id} failed to fetch hash ({err})")))?;
    let peers = block_on(fetch_all(cluster, local, timeout, tls));
    let peers = peers.map_err(|err| check_failed(&err))?.peers;
    if peers.iter().filter(|peer| differs(&local_id, local, peer)).count() > 0 {
        return Err(check_failed(&format!("{local_id} found data inconsistency with peers")));
    }
    info!("local-member-id" = local_id, "initial corruption checking passed; no corruption");
    Ok(())
}

/// Whether a member's data differs at the same revision and compact revision.
pub(super) fn differs(local_id: &str, local: KvHash, peer: &Peer) -> bool {
    let (differs, message) = match &peer.response {
        Ok(remote) if remote.hash == local.hash => return false,
        Ok(remote) if hash_of(remote).contradicts(to_hash(local)) => {
            (true, "found different hash values from remote peer")
        }
        Ok(_) => (false, "found different compact revision values from remote peer"),
        Err(HashError::Future) => (false, "cannot fetch hash from slow remote peer"),
        Err(HashError::Compacted) => {
            (false, "cannot fetch hash from remote peer; local member is behind")
        }
        Err(HashError::OtherCluster) => (false, "cluster ID mismatch"),
        Err(HashError::Failed(_)) => return false,
    };
    let remote = peer.response.clone().unwrap_or_default();
    let error = peer.response.as_ref().err().map(ToString::to_string);
    warn!(
        "local-member-id" = local_id,
        "local-member-revision" = local.revision,
        "local-member-compact-revision" = local.compact_revision,
        "local-member-hash" = local.hash,
        "remote-peer-id" = hex(peer.id),
        "remote-peer-endpoints" = ?peer.urls,
        "remote-peer-revision" = remote.revision,
        "remote-peer-compact-revision" = remote.compact_revision,
        "remote-peer-hash" = remote.hash,
        error,
        "{message}"
    );
    differs
}
