//! etcd's initial corruption check, which runs before clients are served.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use audit::{Comparison, PeerHash, Plan, Verdict};
use cluster::{Cluster, hex};
use gotext::std_duration;
use mvcc::Reader;
use tracing::{error, info, warn};
use transport::Tls;

use crate::LaunchError;
use crate::peers::hash_query::HashQuery;
use crate::peers::http_client::PeerHttpClient;
use crate::shared::spawn::block_on;

/// Fails if a voter has other data, unless a majority confirms this member's. A member that is
/// unreachable, or that has other revisions, proves nothing.
// DIFF(etcd): in etcd, one member that differs keeps all others from starting.
pub(super) fn check(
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
    let query = HashQuery {
        plan: Plan { awaits_peers: false, is_etcd_check: true, ..Plan::newest(reader) },
        cluster: Arc::new(cluster.clone()),
        reader: reader.clone(),
        peer_client: PeerHttpClient::new(tls, timeout),
        database_bytes: 0,
    };
    let (local, responses) = block_on(query.run()).map_err(|err| check_failed(&err))?;
    let hash_failed = |err| check_failed(&format!("{local_id} failed to fetch hash ({err})"));
    if let Some(local) = local.transpose().map_err(hash_failed)? {
        let comparison = Comparison::new(local, audit::Standing::Sound, responses);
        log_responses(cluster, &comparison);
        if matches!(comparison.verdict(cluster), Verdict::Disputed | Verdict::Outvoted) {
            return Err(check_failed(&format!("{local_id} found data inconsistency with peers")));
        }
    }
    info!("local-member-id" = local_id, "initial corruption checking passed; no corruption");
    Ok(())
}

fn log_responses(cluster: &Cluster, comparison: &Comparison) {
    let local = comparison.local.hash;
    for (id, response) in &comparison.responses {
        let Some(hash) = response.hash else { continue };
        let (remote, message) = match hash {
            PeerHash::Known(remote) if remote.hash == local.hash => continue,
            PeerHash::Known(remote) if comparison.has_voted(*id, cluster) => {
                (Some(remote), "found different hash values from remote peer")
            }
            PeerHash::Known(remote) => {
                (Some(remote), "found different compact revision values from remote peer")
            }
            PeerHash::Future => (None, "cannot fetch hash from slow remote peer"),
            PeerHash::Compacted => {
                (None, "cannot fetch hash from remote peer; local member is behind")
            }
        };
        warn!(
            "local-member-id" = hex(cluster.local_id()),
            "local-member-revision" = local.revision,
            "local-member-compact-revision" = local.compact_revision,
            "local-member-hash" = local.hash,
            "remote-peer-id" = hex(*id),
            "remote-peer-endpoints" =
                cluster.member(*id).map(|member| format!("{:?}", member.peer_urls)),
            "remote-peer-revision" = response.revision,
            "remote-peer-compact-revision" = remote.map(|remote| remote.compact_revision),
            "remote-peer-hash" = remote.map(|remote| remote.hash),
            "{message}"
        );
    }
}
