//! The first start of a member that is restored as one of several.
//!
//! The revision is in the database and the cluster ID in the WAL, so they cannot change together.
//! Any release may start on the files after a crash. The WAL therefore first gets a *private* ID,
//! which no peer has, and the agreed one only when the database has the agreed revision.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::time::Duration;

use backend::Backend;
use cluster::{Cluster, Member, TimeLimits};
use known_bugs::known_bug;
use platform::Disk;

use super::agreement::{Agreement, Answer, Notice};
use super::record::{Outcome, Record};
use crate::boot::{Error, Options};
use crate::survey::{Access, Locked, Survey, WalContents, applied_index};
use crate::{DataDir, StateFile, founding};

/// The directory beside the segments in which the new WAL is written.
const NEW_WAL: &str = "restore.tmp";
/// The new WAL must have one segment, so that one rename replaces the old one.
const SEGMENT_BYTES_MIN: u64 = 1 << 16;

/// A locked data directory whose member must agree with its peers before it starts.
///
/// The owner keeps sending [`Pending::report`] to each of [`Pending::peers`], and passes on what
/// they answer or report themselves. After each of these, and at intervals, it calls
/// [`Pending::step`]. Once [`Pending::is_decided`] holds, it calls [`Pending::complete`].
#[derive(Debug)]
pub struct Pending<D: Disk> {
    locked: Locked<D>,
    /// The members, with the IDs in the WAL.
    cluster: Cluster,
    agreement: Agreement,
    /// The record on the disk.
    stored: Record,
}

/// Why an outcome may be that of an earlier restore. The operator must be told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Doubt {
    /// It was chosen without this member.
    JoinedLate,
    /// It is the provisional one, because a peer runs another release.
    Provisional,
}

/// Whether the files have the provisional revision, and no release has voted or stored an entry.
pub(super) fn is_unused<D: Disk>(record: &Record, survey: &Survey<D>) -> bool {
    has_only_restored_data(survey)
        && survey.readable_wal().map(WalContents::replay).is_some_and(|replay| {
            replay.metadata.cluster_id == record.provisional_cluster_id
                && replay.hard_state.term <= founding::TERM
        })
}

fn has_only_restored_data<D: Disk>(survey: &Survey<D>) -> bool {
    survey.readable_wal().zip(survey.readable_database()).is_some_and(|(wal, database)| {
        wal.last().term == founding::TERM
            && wal.replay().entries.is_empty()
            && applied_index(database) == wal.snapshot.index
    })
}

fn private_id(record: &Record, outcome: &Outcome) -> u64 {
    cluster::cluster_id([outcome.cluster_id, record.member_id])
}

fn failure(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
    let path = path.to_owned();
    move |source| Error::Folder { operation, path, source }
}

fn save<D: Disk>(record: &Record, files: &DataDir<D>) -> Result<(), Error> {
    record.save(files).map_err(failure("write", &files.state_path(StateFile::Restore)))
}

impl<D: Disk> Pending<D> {
    /// Returns `None` if the member can start without an agreement, or cannot start at all. `now`
    /// is monotonic.
    ///
    /// # Errors
    /// If the disk fails, or the directory is in use.
    pub fn open(
        files: &DataDir<D>,
        limits: TimeLimits,
        now: Duration,
    ) -> Result<Option<Self>, Error> {
        let path = files.state_path(StateFile::Restore);
        let load = || {
            // A directory that cannot be examined fails later, with etcd's error.
            let record = if files.has(StateFile::Restore) { Record::load(files) } else { Ok(None) };
            record.map(|it| it.filter(|record| !record.is_complete)).map_err(failure("read", &path))
        };
        if load()?.is_none() {
            return Ok(None);
        }
        let locked = files.try_lock(Access::Write)?;
        let Some(mut record) = load()? else { return Ok(None) };
        let survey = locked.survey();
        let is_unused = is_unused(&record, &survey);
        let is_untouched = has_only_restored_data(&survey);
        let ids = survey.readable_wal().map(|wal| wal.replay().metadata);
        let database = survey.readable_database().cloned();
        let (Some(ids), Some(database), Ok(_)) = (ids, database, survey.verdict()) else {
            return Ok(None);
        };
        // The process that replaced the WAL may have exited before it fsynced the directory.
        files.disk.sync_dir(&files.wal_dir).map_err(failure("sync", &files.wal_dir))?;
        let has_private_id = |outcome| private_id(&record, outcome) == ids.cluster_id;
        let is_interrupted = is_untouched && record.decided.as_ref().is_some_and(has_private_id);
        if ids.node_id != record.member_id || !(is_unused || is_interrupted) {
            if ids.cluster_id == record.provisional_cluster_id {
                record.decided = Some(record.provisional(BTreeMap::new()));
            }
            record.is_complete = true;
            return save(&record, files).map(|()| None);
        }
        let mut cluster =
            Cluster::restore(&Backend::of_file(database, backend::Options::default())?)?;
        cluster.set_ids(ids.node_id, ids.cluster_id);
        let agreement = Agreement::new(record.clone(), cluster.members().len(), limits, now);
        Ok(Some(Self { locked, cluster, agreement, stored: record }))
    }

    /// The ID of the member.
    pub fn member_id(&self) -> u64 {
        self.stored.member_id
    }

    /// The other members.
    pub fn peers(&self) -> impl Iterator<Item = &Member> {
        self.cluster.members().filter(|member| member.id != self.member_id())
    }

    /// What the member tells its peers; see [`Record::parse`].
    pub fn report(&self, unix_time: Duration) -> Vec<u8> {
        Record { clock: unix_time.as_micros() as u64, ..self.stored.clone() }.to_bytes()
    }

    /// Takes the answer of a peer.
    pub fn record_answer(&mut self, peer: u64, answer: Answer, now: Duration) {
        if self.peers().any(|member| member.id == peer) {
            self.agreement.record_answer(peer, answer, now);
        }
    }

    /// Takes the report with which a peer has asked this member.
    pub fn record_report(&mut self, record: Record, now: Duration) {
        self.record_answer(record.member_id, Answer::Waiting(record), now);
    }

    /// Takes the cluster ID in a request of a peer that runs Raft.
    pub fn record_caller(&mut self, cluster_id: u64) {
        self.agreement.record_caller(cluster_id);
    }

    /// Acts on the answers, and stores the result.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn step(&mut self, now: Duration, unix_time: Duration) -> Result<Vec<Notice>, Error> {
        let notices = self.agreement.step(now, unix_time);
        self.store().map(|()| notices)
    }

    /// Decides without the peers, for a forced start at this time.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn decide_alone(&mut self, unix_time: Duration) -> Result<(), Error> {
        // The forced start must find the clock ahead of the data, or it would add a default bump.
        self.agreement.decide_alone(unix_time.saturating_sub(Duration::from_millis(1)));
        self.store()
    }

    fn store(&mut self) -> Result<(), Error> {
        if self.stored != self.agreement.record {
            save(&self.agreement.record, &self.locked.dir)?;
            self.stored.clone_from(&self.agreement.record);
        }
        Ok(())
    }

    /// Whether the outcome is known.
    pub fn is_decided(&self) -> bool {
        self.stored.decided.is_some()
    }

    /// The cluster ID that is decided.
    pub fn cluster_id(&self) -> Option<u64> {
        self.stored.decided.as_ref().map(|outcome| outcome.cluster_id)
    }

    /// What is doubtful about the decided outcome.
    pub fn doubt(&self) -> Option<Doubt> {
        let outcome = self.stored.decided.as_ref()?;
        if outcome.is_provisional {
            return Some(Doubt::Provisional);
        }
        (!outcome.restores.contains_key(&self.member_id())).then_some(Doubt::JoinedLate)
    }

    /// Gives the files the decided outcome, and releases them. Returns the cluster ID, and the
    /// revision unless the history is kept.
    ///
    /// # Errors
    /// If the disk fails, or the database is corrupted.
    ///
    /// # Panics
    /// If nothing is decided.
    pub fn complete(mut self, options: &Options) -> Result<(u64, Option<i64>), Error> {
        let outcome = self.stored.decided.clone().expect("the outcome is decided");
        if outcome.cluster_id != self.stored.provisional_cluster_id {
            self.locked.release_wal();
            if outcome.revision != self.stored.provisional_revision {
                if !known_bug!("revision-changes-under-provisional-id") {
                    self.replace_wal(private_id(&self.stored, &outcome), options.log)?;
                }
                self.move_bump(outcome.revision, options)?;
            }
            self.replace_wal(outcome.cluster_id, options.log)?;
        }
        self.agreement.record.is_complete = true;
        self.store()?;
        Ok((outcome.cluster_id, (outcome.revision > 0).then_some(outcome.revision)))
    }

    fn move_bump(&self, revision: i64, options: &Options) -> Result<(), Error> {
        let Locked { dir, database, .. } = &self.locked;
        let file = database.clone().expect("the database was read");
        let (mut backend, mut committer) = Backend::in_locked_file(
            dir.disk.clone(),
            file,
            &dir.database_path(),
            options.backend.clone(),
        )?;
        mvcc::move_bump(&mut backend, self.stored.provisional_revision, revision);
        if let Some(batch) = backend.freeze() {
            committer.commit(batch)?;
        }
        // The previous commit has the provisional revision, and must not replace a corrupted one.
        Ok(committer.repeat_commit()?)
    }

    /// Replaces the WAL atomically by one that differs only in the cluster ID.
    fn replace_wal(&mut self, cluster_id: u64, options: wal::Options) -> Result<(), Error> {
        let DataDir { disk, wal_dir, .. } = &self.locked.dir;
        let new_dir = wal_dir.join(NEW_WAL);
        let remove_new_dir = || disk.remove_dir_all(&new_dir).map_err(failure("remove", &new_dir));
        remove_new_dir()?;
        self.cluster.set_ids(self.stored.member_id, cluster_id);
        let segment_bytes = options.segment_bytes.max(SEGMENT_BYTES_MIN);
        let options = wal::Options { segment_bytes, ..wal::Options::default() };
        founding::write_wal(disk, &self.cluster, &new_dir, options)?;
        let names = disk.list(&new_dir).map_err(failure("list", &new_dir))?;
        for name in names.iter().filter(|name| name.ends_with(".wal")) {
            let segment = wal_dir.join(name);
            disk.rename(&new_dir.join(name), &segment).map_err(failure("replace", &segment))?;
        }
        disk.sync_dir(wal_dir).map_err(failure("sync", wal_dir))?;
        remove_new_dir()
    }
}
