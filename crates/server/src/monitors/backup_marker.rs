//! Records that the cluster has a backup, so that the doctor still misses a dead one after all
//! members have restarted.
//!
//! The marker is a file of its own: each other state file belongs to one optional task, which
//! replaces or removes it, and a key would change the cluster's revision.

use std::sync::Arc;

use datadir::{DataDir, StateFile};
use platform::OsDisk;
use rpc::State;
use tokio::task::spawn_blocking;
use tracing::debug;

/// Writes the marker at the first report of a backup process. If that fails, as on a full disk, the
/// next report tries again.
pub(crate) async fn run(state: Arc<State>, files: DataDir<OsDisk>) {
    loop {
        state.backup_report().await;
        let files = files.clone();
        let written = spawn_blocking(move || files.replace(StateFile::Backup, &[])).await;
        let Ok(Err(error)) = written else { return };
        debug!(%error, "failed to record that the cluster has a backup");
    }
}
