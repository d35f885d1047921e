//! What a process with `--auto-free-retention` does about its disk and its defragmentation slots.
//! [`Ballast`] and [`apply::DefragSlots`] decide.
//!
//! A stage cannot block in the middle of a write. So a write that must wait for disk space
//! overcommits the disk, and its stage then stalls and withholds its results until the space is
//! really free.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use api::etcdserverpb::AlarmType;
use apply::{Command, DefragNeed, DiskSpace, Input, SlotAnswer, SlotReport, SlotStep};
use datadir::{Ballast, DiskFullAction};
use platform::{Call, Layer, Layered, MemDisk};
use replica::{Event, Preallocation};

use super::boot::files_on;
use super::{Exit, Process, Stage, disk_error};
use crate::observer::Observer;

/// The first overcommitment for a write. It doubles until the write fits.
const OVERCOMMIT_BYTES: u64 = 4096;

pub(super) type GuardedDisk = Layered<MemDisk, DiskGuard>;

/// Simulates the server's `DiskGuard`. It is empty until the setting is turned on.
#[derive(Clone, Debug, Default)]
pub(super) struct DiskGuard(Arc<Mutex<Option<DiskGuardState>>>);

#[derive(Debug)]
struct DiskGuardState {
    disk: MemDisk,
    reserve: Ballast<MemDisk>,
    /// The time and the WAL's purge limit when the running stage started.
    now: Duration,
    purge_limit: u64,
    is_log_short: bool,
    /// The file for which the running stage has overcommitted the disk, and its real capacity.
    overcommit: Option<(PathBuf, Option<u64>)>,
}

/// A write that waits for disk space, with the results that its stage keeps until then.
#[derive(Debug)]
pub(super) struct BlockedWrite {
    stage: Stage,
    path: PathBuf,
    since: Duration,
    events: VecDeque<Event>,
    inputs: VecDeque<Input>,
}

impl DiskGuard {
    fn lock(&self) -> MutexGuard<'_, Option<DiskGuardState>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// With the setting, the ballast replaces the preallocated segment.
    pub(super) fn preallocation(&self) -> Preallocation {
        match &*self.lock() {
            Some(state) => Preallocation::Deferred { is_short: state.is_log_short },
            None => Preallocation::Ahead,
        }
    }

    pub(super) fn set_dispensable(&self, is_dispensable: bool) {
        if let Some(state) = self.lock().as_mut() {
            state.reserve.set_dispensable(is_dispensable);
        }
    }
}

impl Layer for DiskGuard {
    fn repeats(&self, path: &Path, call: Call<'_>, error: &io::Error, failures: u32) -> bool {
        let mut state = self.lock();
        let Some(state) = state.as_mut() else { return false };
        if !platform::is_disk_full(error) {
            return false;
        }
        let action =
            state.reserve.handle_full(state.now, path, call, Duration::ZERO, state.purge_limit);
        if action == DiskFullAction::Wait {
            if state.overcommit.is_none() {
                state.overcommit = Some((path.to_owned(), state.disk.capacity()));
            }
            state.disk.set_capacity(Some(state.disk.used() + (OVERCOMMIT_BYTES << failures)));
        }
        action != DiskFullAction::Fail
    }
}

impl Process {
    /// Gives the process its settings. With `reports_disk_full` its disk shows no free space, but
    /// still takes writes.
    pub fn configure_space(&mut self, settings: &apply::Settings, reports_disk_full: bool) {
        self.inputs.push_back(Input::Reconfigure(settings.clone()));
        self.reports_disk_full = reports_disk_full;
        if settings.auto_free_retention.is_some() || self.applier.waits_for_disk() {
            self.enable_disk_guard();
        } else if let Some(state) = self.disk_guard.lock().as_mut() {
            state.is_log_short = false;
            state.reserve.set_dispensable(true);
        }
    }

    /// Lets writes to a full disk wait for disk space.
    pub(crate) fn enable_disk_guard(&self) {
        let mut state = self.disk_guard.lock();
        if state.is_none() {
            let files = files_on(self.disk.clone());
            let timeout = self.settings.timeouts().request();
            *state = Some(DiskGuardState {
                disk: self.disk.clone(),
                reserve: Ballast::new(files, self.settings.segment_bytes, timeout),
                now: Duration::ZERO,
                purge_limit: 0,
                is_log_short: false,
                overcommit: None,
            });
        }
    }

    /// Whether it still counts the stored keys for its quotas.
    pub(crate) fn is_counting(&self) -> bool {
        self.reader.quotas().is_some_and(|report| report.is_counting)
    }

    /// The IDs in its NOSPACE alarms.
    pub(crate) fn space_alarms(&self) -> Vec<u64> {
        let alarms = self.applier.alarms().get(AlarmType::Nospace.into());
        alarms.into_iter().map(|(id, _)| id).collect()
    }

    /// Whether a write waits for disk space.
    pub(crate) fn waits_for_space(&self) -> bool {
        !self.blocked_writes.is_empty()
    }

    pub(super) fn is_waiting(&self, stage: Stage) -> bool {
        self.blocked_writes.iter().any(|write| write.stage == stage)
    }

    /// Whether a snapshot's database is rejected because of its size. Without the setting, the disk
    /// fills up and the process exits.
    pub(crate) fn rejects_database(&self, bytes: usize) -> bool {
        self.disk_guard.lock().is_some() && !self.has_free_space(bytes as u64)
    }

    fn has_free_space(&self, bytes: u64) -> bool {
        self.disk.capacity().is_none_or(|capacity| self.disk.used() + bytes <= capacity)
    }

    /// Runs the disk stage or the commit stage.
    pub(super) fn run_writer(
        &mut self,
        stage: Stage,
        batch: usize,
        now: Duration,
        observer: &mut Observer,
    ) -> Result<(), Exit> {
        if self.is_waiting(stage) {
            return Ok(());
        }
        if let Some(state) = self.disk_guard.lock().as_mut() {
            state.now = now;
            state.purge_limit = self.log.purge_limit();
        }
        let earlier_events = self.events.len();
        let earlier_inputs = self.inputs.len();
        let result = match stage {
            Stage::Disk => self.run_disk(batch, observer),
            _ => self.run_commit(batch, observer),
        };
        let overcommit = self.disk_guard.lock().as_mut().and_then(|state| state.overcommit.take());
        if let Some((path, capacity)) = overcommit {
            self.disk.set_capacity(capacity);
            observer.counts.add("write waits for disk space");
            let events = self.events.split_off(earlier_events);
            let inputs = self.inputs.split_off(earlier_inputs);
            self.blocked_writes.push(BlockedWrite { stage, path, since: now, events, inputs });
        }
        result
    }

    /// Retries the writes that wait for disk space.
    pub(super) fn retry_writes(&mut self, now: Duration) -> Result<(), Exit> {
        for mut write in std::mem::take(&mut self.blocked_writes) {
            if self.has_free_space(0) {
                self.events.append(&mut write.events);
                self.inputs.append(&mut write.inputs);
                continue;
            }
            let waited = now - write.since;
            let purge_limit = self.log.purge_limit();
            let action = self.disk_guard.lock().as_mut().map_or(DiskFullAction::Fail, |state| {
                state.reserve.handle_full(now, &write.path, Call::SetLen(0), waited, purge_limit)
            });
            if action == DiskFullAction::Fail {
                return Err(disk_error(format!("no room for {}", write.path.display())));
            }
            self.blocked_writes.push(write);
        }
        Ok(())
    }

    /// The state of the disk for a check; `None` without the setting.
    pub(super) fn measure_disk(&self, now: Duration) -> Option<DiskSpace> {
        let mut state = self.disk_guard.lock();
        let state = state.as_mut()?;
        // Only this measurement sees the disk as full, so that failovers and repairs are not
        // affected.
        if self.reports_disk_full {
            self.disk.show_capacity(Some(0));
        }
        let purge_limit = self.log.purge_limit();
        let space = state.reserve.measure(now, self.applier.wanted_disk_bytes(), purge_limit);
        if self.reports_disk_full {
            self.disk.show_capacity(None);
        }
        state.is_log_short = space.is_log_short();
        Some(space)
    }

    /// Gives the apply stage the responses of the other voters.
    pub(crate) fn report_peer_disks(&mut self, responses: BTreeMap<u64, SlotAnswer>) {
        self.inputs.push_back(Input::OtherDisks(responses));
    }

    /// The report for the other members; `None` if this one does not participate.
    pub(crate) fn slot_report(&mut self, now: Duration) -> Option<SlotReport> {
        self.update_defrag_slots(now);
        self.defrag_slots.report(now)
    }

    pub(crate) fn wants_defrag_slot(&mut self, now: Duration) -> bool {
        self.update_defrag_slots(now);
        self.defrag_slots.is_waiting()
    }

    /// Takes the reports of the other members. Returns whether a slot starts.
    pub(crate) fn try_acquire_defrag_slot(
        &mut self,
        now: Duration,
        responses: &BTreeMap<u64, SlotAnswer>,
    ) -> bool {
        self.has_defrag_slot = self.defrag_slots.handle_answers(now, responses) == SlotStep::Begin;
        if self.has_defrag_slot {
            self.command(0, Command::DefragmentIfDue);
        }
        self.has_defrag_slot
    }

    fn update_defrag_slots(&mut self, now: Duration) {
        let state = self.applier.defrag_state(now);
        if self.has_defrag_slot && self.inputs.is_empty() && state.need != DefragNeed::Running {
            self.has_defrag_slot = false;
            self.defrag_slots.handle_finished();
        }
        self.defrag_slots.update(now, state, self.leadership.leader == self.id);
    }
}
