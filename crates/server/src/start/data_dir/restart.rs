//! Restarts a member from its existing data.

use cluster::Correction;
use datadir::boot::{Loaded, Opened, Start, State};
use platform::Disk;
use tracing::{info, warn};

use crate::start::failure::StartFailure;
use crate::{ETCD_VERSION, LaunchError};

/// Refuses a data directory with keys of the v2 API, unless the stage of `--v2-deprecation` lets
/// the member drop them.
///
/// DIFF(etcd): etcd 3.6 refuses them only in a snapshot, and etcd 3.7 drops them.
pub(super) fn check_v2_keys(keys: &[String], stage: &str) -> Result<(), LaunchError> {
    let Some(first) = keys.first() else { return Ok(()) };
    if matches!(stage, "write-only-skip-check" | "write-only-drop-data" | "gone") {
        warn!(keys = keys.len(), "dropping the keys of the API v2, as --v2-deprecation allows");
        return Ok(());
    }
    Err(LaunchError::Log(format!(
        "detected disallowed custom content in v2store for stage --v2-deprecation=write-only: {} keys of the API v2, such as {}, would be lost. The data is unchanged. Start etcd 3.5 with --enable-v2 to save and delete them, or drop them with --v2-deprecation=write-only-drop-data",
        keys.len(),
        gotext::quote(first.as_bytes())
    )))
}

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
    let commit = state.hard_state.commit;
    let loaded = opened.resume(state, start_mode)?;
    if let Some(forced) = &loaded.forced {
        info!(
            "cluster-id" = format!("{:x}", loaded.cluster.id()),
            "local-member-id" = format!("{:x}", loaded.member_id),
            "commit-index" = forced.commit,
            "kept-uncommitted-entries" = forced.uncommitted,
            "bumped-revision" = forced.is_bumped,
            "forcing restart member"
        );
        for path in &forced.unused_databases {
            warn!(
                path = %path.display(),
                advice = "it may have later writes of the former cluster. To get them, restore this file as a snapshot without a hash check. Otherwise delete it",
                "set aside a snapshot that this member had received, but not installed"
            );
        }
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
