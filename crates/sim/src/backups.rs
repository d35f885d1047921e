//! Saves backups from any member during the faults, restores each on a spare disk, and checks what
//! a member serves from it.

use std::error::Error;
use std::time::Duration;

use crate::healing::has_corrupt_record;
use crate::operator_errors::volume;
use crate::plan::{MS, SECOND};
use crate::process::{Identity, Process};
use crate::world::{Action, World};

/// The events that must occur at least once across many runs.
pub(crate) const EVENTS: [&str; 3] = [RESTORED, STANDBY_BACKUP_RESTORED, RESTORED_WITH_QUOTAS];
const RESTORED: &str = "backup restored";
const STANDBY_BACKUP_RESTORED: &str = "backup of a standby restored";
const RESTORED_WITH_QUOTAS: &str = "backup restored under prefix quotas";
/// The token of the command that requests the database.
pub(crate) const TOKEN: u64 = 3;

/// A backup that is being saved.
#[derive(Debug)]
pub(crate) struct Backup {
    /// The member's revision at the request.
    min_revision: i64,
    /// Set during the download, while commits, defragmentations and snapshots go on.
    view: Option<backend::Contents>,
}

impl World {
    /// Completes the downloads, and starts another backup while there are faults.
    pub(crate) fn step_backups(&mut self) {
        for node in self.running() {
            let downloaded = self.nodes[node].backup.take_if(|backup| backup.view.is_some());
            if let Some(Backup { min_revision, view: Some(view) }) = downloaded {
                self.select_cluster_of(node);
                if let Err(err) = self.check_backup(node, min_revision, &view) {
                    self.observer.violation(format!("the backup of m{node} is unusable: {err}"));
                }
            }
        }
        let node = self.rng.below(self.nodes.len() as u64) as usize;
        let host = &mut self.nodes[node];
        if self.faults_enabled
            && host.serves()
            && host.backup.is_none()
            && let Some(process) = &mut host.process
        {
            host.backup =
                Some(Backup { min_revision: process.reader.current_revision(), view: None });
            process.command(TOKEN, apply::Command::Contents);
            self.schedule(node);
        }
        let delay = self.rng.between(100 * MS, 3 * SECOND);
        self.after(delay, Action::Backup);
    }

    pub(crate) fn start_download(&mut self, node: usize, view: backend::Contents) {
        if let Some(backup) = &mut self.nodes[node].backup {
            backup.view = Some(view);
        }
    }

    fn check_backup(
        &mut self,
        node: usize,
        min_revision: i64,
        view: &backend::Contents,
    ) -> Result<(), Box<dyn Error>> {
        let mut database = Vec::new();
        let failures = self.nodes[node].disk.failures();
        let read = view.image().and_then(|mut image| {
            database.resize(image.size() as usize, 0);
            image.read_at(0, &mut database)
        });
        if self.nodes[node].disk.failures() != failures
            || (read.is_err() && self.nodes[node].healing.has_lost_data)
        {
            // The operator sees that the download has failed.
            return Ok(());
        }
        read?;
        let restored = self.restore_backup(node, &database)?;
        if has_corrupt_record(&restored.reader) {
            // No check of a single member can find this corruption.
            return Ok(());
        }
        let revision = restored.reader.current_revision();
        if revision < min_revision || !self.observer.has_same_keys(&restored.reader) {
            return Err(format!("it lacks keys of revision {revision} or {min_revision}").into());
        }
        if !self.honors_pinned_version(&restored) {
            return Err("it has left the held version".into());
        }
        self.count_event(RESTORED);
        if self.nodes[node].standby.is_enabled() && !self.is_voter(node) {
            self.count_event(STANDBY_BACKUP_RESTORED);
        }
        if restored.is_counting() {
            return Err(
                "its member would serve before it has counted the keys for its quotas".into()
            );
        }
        if let Some(space) = &self.space
            && space.tenants.compare_quota_usage(&restored)?
        {
            self.count_event(RESTORED_WITH_QUOTAS);
        }
        Ok(())
    }

    /// Starts a member on a restored database. It is not connected to the others.
    fn restore_backup(&self, node: usize, database: &[u8]) -> Result<Process, Box<dyn Error>> {
        let mut cluster = self.initial_cluster();
        let name = "m0".to_owned();
        let node_id = cluster.member_by_name(&name).expect("a founder").id;
        cluster.set_ids(node_id, cluster.id());
        let disk = volume::restore(database, &cluster, self.plan.settings.segment_bytes)?;
        let metadata = wal::Metadata { node_id, cluster_id: cluster.id() };
        let identity = Identity { name, metadata, initial_members: Vec::new() };
        let process =
            Process::boot(&disk, &identity, &self.settings_of(node), self.now, Duration::ZERO);
        let process = process.map_err(|exit| format!("{exit:?}"))?;
        match process.findings.first() {
            Some(finding) => Err(format!("etcd could not use it: {finding}").into()),
            None => Ok(process),
        }
    }
}
