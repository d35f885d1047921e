//! Restarts a member from its existing data.

use cluster::Correction;
use platform::Disk;
use replica::boot::{Loaded, Opened, Start, State};
use tracing::{info, warn};

use crate::ETCD_VERSION;
use crate::start::failure::StartFailure;

/// Builds a member's components from its WAL state.
pub(super) fn resume<D: Disk>(
    opened: Opened<D>,
    state: State,
    start_mode: &Start,
) -> Result<Loaded<D>, StartFailure> {
    let downgrade = state.cluster.downgrade();
    if downgrade.enabled {
        info!(
            "target-cluster-version" = downgrade.target_version.as_str(),
            "current-server-version" = ETCD_VERSION,
            "cluster is downgrading to target version"
        );
    }
    state.corrections.iter().for_each(log_correction);
    if state.has_v2_keys {
        warn!(
            advice = "if they are needed, save them now from a member that still runs etcd 3.5 with --enable-v2, or copy this directory before its next snapshot",
            "this data directory has had keys of the API v2, which this server neither serves nor keeps"
        );
    }
    let commit = state.hard_state.commit;
    let loaded = opened.resume(state, start_mode)?;
    if let Some(forced) = &loaded.forced {
        info!(
            "cluster-id" = format!("{:x}", loaded.cluster.id()),
            "local-member-id" = format!("{:x}", loaded.member_id),
            "commit-index" = forced.commit(),
            "kept-uncommitted-entries" = forced.uncommitted(),
            "forcing restart member"
        );
    }
    info!(
        "local-member-id" = format!("{:x}", loaded.member_id),
        "cluster-id" = format!("{:x}", loaded.cluster.id()),
        "commit-index" = commit,
        "restarting local member"
    );
    Ok(loaded)
}

fn log_correction(correction: &Correction) {
    let (id, message) = match correction {
        Correction::Added(member) => {
            (member.id, "added a member that an old release had not stored")
        }
        Correction::Promoted(id) => {
            (*id, "stored the promotion of a learner that an old release had not stored")
        }
        Correction::Demoted(id) => {
            (*id, "corrected a learner that an old release had stored as a voter")
        }
        Correction::Removed(member) => {
            (member.id, "removed a member that an old release had left in the database")
        }
    };
    warn!("member-id" = format!("{id:x}"), "{message}");
}
