//! Restores the state from a database, at startup and when a snapshot is installed.

use std::time::Duration;

use backend::{Backend, ConsistentIndex};
use cluster::{Alarms, Cluster};
use known_bugs::known_bug;
use lease::Lessor;
use mvcc::watch::Hub;
use mvcc::{SavedIndex, Store};
use raft::{EntryId, Snapshot};

use super::{Applier, Options};
use crate::Stats;
use crate::commit::CommitWaiters;
use crate::compactor::Compactor;
use crate::execute::CORRUPT;
use crate::message::Output;

/// Why the state could not be restored; the caller stops the process.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The keys cannot be read.
    #[error(transparent)]
    Store(#[from] mvcc::Error),
    /// The leases cannot be read.
    #[error(transparent)]
    Leases(#[from] lease::RestoreError),
    /// The members or alarms cannot be read.
    #[error(transparent)]
    Cluster(#[from] cluster::RestoreError),
    /// The users or roles cannot be read.
    #[error(transparent)]
    Auth(#[from] auth::RestoreError),
}

impl RestoreError {
    /// The error of the database file, whichever part of the state has met it.
    ///
    /// # Errors
    /// This error, if a record was read but is malformed.
    pub fn into_backend_error(self) -> Result<backend::Error, Self> {
        match self {
            Self::Store(mvcc::Error::Backend(error))
            | Self::Leases(lease::RestoreError::Backend(error))
            | Self::Cluster(cluster::RestoreError::Backend(error))
            | Self::Auth(auth::RestoreError::Backend(error)) => Ok(error),
            other => Err(other),
        }
    }
}

impl Applier {
    /// Restores the state from a backend. `conf_state` is Raft's configuration at the backend's
    /// consistent index, and `snapshot_index` is the index of the newest `.snap` file.
    ///
    /// # Errors
    /// If the backend is corrupted or its disk failed.
    pub fn restore(
        backend: Backend,
        options: Options,
        cluster: Cluster,
        conf_state: raft::ConfState,
        snapshot_index: u64,
        now: Duration,
    ) -> Result<(Self, Hub), RestoreError> {
        Self::restore_with(backend, None, options, cluster, conf_state, snapshot_index, now)
    }

    /// Like [`Applier::restore`]. For `saved_index`, see [`Store::restore_with`].
    ///
    /// # Errors
    /// If the backend is corrupted or its disk failed.
    pub fn restore_with(
        mut backend: Backend,
        saved_index: Option<SavedIndex>,
        options: Options,
        cluster: Cluster,
        conf_state: raft::ConfState,
        snapshot_index: u64,
        now: Duration,
    ) -> Result<(Self, Hub), RestoreError> {
        let mut lessor = Lessor::restore(&backend, options.lease_ttl_min)?;
        let store = restore_keys(&mut backend, saved_index, &mut lessor)?;
        let alarms = Alarms::restore(&backend)?;
        let auth = auth::Store::restore(&mut backend)?;
        let hub = Hub::new(options.watch.clone(), store.reader());
        let ConsistentIndex { index, term } = backend.consistent_index();
        let mut applier = Self {
            want_prev: hub.want_prev(),
            commit_waiters: CommitWaiters::new(index),
            stats: Stats::default(),
            synced_index: u64::MAX,
            held_batch: None,
            side_effect: None,
            deferred_ranges: None,
            deletion: None,
            compactor: Compactor::new(options.settings.auto_compaction, now, store.revision()),
            space: Box::default(),
            next_request_id: options.first_request_id,
            options,
            backend,
            store,
            lessor,
            cluster,
            auth,
            alarms,
            conf_state,
            applied: EntryId { term, index },
            tables_changed_at: index,
            snapshot_index,
            bytes_since_snapshot: 0,
            compaction_stepped_at: now,
            compaction_batch_at: now,
            compaction_paused_until: now,
            growth_budget: None,
            startup_defrag: None,
            leader_term: None,
            has_leader: false,
            is_catching_up: true,
            has_published: false,
            published_at: None,
            pending_install: None,
            is_snapshot_forced: false,
        };
        applier.configure_space(now);
        Ok((applier, hub))
    }

    /// The backend, for a change of the file's layout before the first input.
    pub fn backend_at_start(&mut self) -> &mut Backend {
        &mut self.backend
    }

    /// Why the key index and the lease attachments may differ from those that a restore would build
    /// from the last commit; `None` if they are the same.
    #[must_use]
    pub fn index_doubt(&self) -> Option<&'static str> {
        if self.pending_install.is_some() {
            Some("a snapshot is being installed")
        } else if self.store.is_compacting() {
            Some("a compaction is unfinished")
        } else if self.is_deleting() || self.is_committing() || self.backend.pending() > 0 {
            Some("some writes are not committed")
        } else if self.store.reader().has_met_corruption() || self.alarms.is_raised(CORRUPT) {
            Some("corruption was found")
        } else {
            None
        }
    }

    /// See [`Store::save_written`]. Nothing is saved while the member catches up, because the
    /// previous checkpoint gives a better estimate of when later writes happened.
    pub fn save_written(&mut self, now: Duration, unix_time: Duration) -> Option<Vec<u8>> {
        if self.is_catching_up {
            return None;
        }
        self.store.save_written(now, unix_time)
    }

    /// See [`Store::resume_written`]. Call it before the first input.
    pub fn resume_written(&mut self, record: &[u8], now: Duration, unix_time: Duration) -> bool {
        self.store.resume_written(record, now, unix_time)
    }

    /// Switches to the installed database of a snapshot, then handles the inputs that have waited
    /// for it.
    ///
    /// # Panics
    /// If the database is corrupted, or does not match the snapshot. Its receiver has checked both,
    /// so the disk has failed then.
    pub(super) fn handle_installed(
        &mut self,
        mut backend: Backend,
        now: Duration,
        out: &mut Output,
    ) {
        let super::PendingInstall { snapshot, queued_inputs } =
            self.pending_install.take().expect("a snapshot installation is pending");
        let metadata = &snapshot.metadata;
        let index = backend.consistent_index().index;
        assert_eq!(index, metadata.index, "the database matches the snapshot");
        // Databases written before etcd 3.5 do not record the term of their last entry.
        backend.set_consistent_index(metadata.index, metadata.term);
        let write_rate_checkpoint = self.store.save_written(now, now);
        if let Err(err) = self.replace_state(&mut backend, &snapshot, out) {
            panic!("the database of the snapshot at {}: {err}", metadata.index);
        }
        self.backend = backend;
        self.conf_state = metadata.conf_state.clone();
        self.applied = metadata.entry_id();
        self.tables_changed_at = metadata.index;
        self.snapshot_index = metadata.index;
        self.commit_waiters.handle_installed(metadata.index);
        self.configure_space(now);
        self.start_catching_up();
        // The snapshot may cover the publish request, which is then never applied here.
        self.retry_pending_publish();
        if let Some(record) = write_rate_checkpoint {
            self.store.inherit_written(&record, now);
        }
        self.growth_budget = None;
        self.space.prefix_scan = None;
        self.space.policy.handle_new_file(now);
        out.is_removed |= self.cluster.is_removed(self.options.member_id);
        out.restored = Some(self.store.reader());
        self.flush_commits(now, out);
        for input in queued_inputs {
            self.handle(input, now, out);
        }
    }

    fn replace_state(
        &mut self,
        backend: &mut Backend,
        snapshot: &Snapshot,
        out: &mut Output,
    ) -> Result<(), RestoreError> {
        let mut lessor = Lessor::restore(backend, self.options.lease_ttl_min)?;
        // Free the old index before building the new one.
        self.store.retire();
        self.store = restore_keys(backend, None, &mut lessor)?;
        self.lessor.replace(lessor);
        let mut cluster = Cluster::restore(backend)?;
        // The member records in a database from an older leader may be wrong.
        let snapshot_members =
            cluster::LoggedMembers::new(&snapshot.metadata.conf_state, &snapshot.data);
        cluster.correct(&snapshot_members, backend)?;
        cluster.set_ids(self.cluster.local_id(), self.cluster.id());
        cluster.set_max_learners(self.cluster.max_learners());
        self.alarms = Alarms::restore(backend)?;
        if known_bug!("stale-auth-after-snapshot") {
            self.cluster = cluster;
            return Ok(());
        }
        self.auth.replace(backend, &mut out.tokens)?;
        out.auth = Some(self.auth.reader().clone());
        self.cluster = cluster;
        Ok(())
    }
}

/// Checks that the state can be restored from a database. It reads all records.
///
/// # Errors
/// If the database is corrupted or its disk failed.
pub fn check_database(file: bolt::ReadTx) -> Result<(), RestoreError> {
    let records = mvcc::RecordCheck::of(&backend::Reader::of_file(file.clone()));
    check_database_with(file, records)
}

/// Like [`check_database`], if `records` has seen the bucket `key` already.
///
/// # Errors
/// If the database is corrupted or its disk failed.
pub fn check_database_with(
    file: bolt::ReadTx,
    records: mvcc::RecordCheck,
) -> Result<(), RestoreError> {
    let mut backend =
        Backend::of_file(file, backend::Options::default()).map_err(mvcc::Error::from)?;
    Cluster::restore(&backend)?;
    Lessor::restore(&backend, Options::default().lease_ttl_min)?;
    Alarms::restore(&backend)?;
    auth::Store::restore(&mut backend)?;
    Ok(Store::check(backend.reader(), records)?)
}

/// Restores the keys, and attaches them to their leases.
fn restore_keys(
    backend: &mut Backend,
    saved_index: Option<SavedIndex>,
    lessor: &mut Lessor,
) -> Result<Store, RestoreError> {
    let (store, attachments) = Store::restore_with(backend, saved_index)?;
    for (key, lease) in attachments {
        // A key whose lease no longer exists keeps the lease ID and never expires, as in etcd.
        lessor.attach(lease, &key);
    }
    Ok(store)
}
