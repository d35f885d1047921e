//! One machine: what the restore tool does to its disk, and how its member starts and stops.

use std::collections::BTreeMap;
use std::error::Error;
use std::time::Duration;

use backend::Backend;
use cluster::Cluster;
use cluster::remedy::Remedy;
use datadir::boot::{self, Start};
use datadir::restore::{self, Bump, Notice, OldData, Pending};
use datadir::survey::Access;
use datadir::{DIR_MODE, DataDir, FILE_MODE, founding};
use platform::{Disk, File, MemDisk, Open, Survival};

use super::{Checked, INTERRUPTED, JOINED_LATE, START_TIME, Site};
use crate::observer::Observer;
use crate::process::{Exit, Identity, Process, Settings, catch_panic, files_on};
use crate::world::name_of;

/// Ten years.
const CLOCK_LEAD: Duration = Duration::from_hours(10 * 365 * 24);

#[derive(Debug)]
pub(super) struct Machine {
    pub(super) disk: MemDisk,
    pub(super) identity: Identity,
    pub(super) state: State,
    /// It differs for each start, so that a process gets no response that was meant for another.
    pub(super) incarnation: u64,
    pub(super) clock: Clock,
    /// Whether it runs like etcd: without the agreement, and without any check of its peers.
    pub(super) is_etcd: bool,
    /// The last advice about each peer while the member waits.
    pub(super) remedies: BTreeMap<u64, Remedy>,
    pub(super) observer: Observer,
}

#[derive(Debug)]
pub(super) enum State {
    Down,
    Waiting(Box<Pending<MemDisk>>),
    Running(Box<Process>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Clock {
    Right,
    Ahead,
    /// It has started in 1970.
    Unset,
}

impl Machine {
    pub(super) fn founder(index: usize, cluster: &Cluster) -> Self {
        Self {
            disk: MemDisk::new(),
            identity: Identity::founder(&name_of(index), cluster),
            state: State::Down,
            incarnation: 0,
            clock: Clock::Right,
            is_etcd: false,
            remedies: BTreeMap::new(),
            observer: Observer::default(),
        }
    }

    pub(super) fn files(&self) -> DataDir<MemDisk> {
        files_on(self.disk.clone())
    }

    pub(super) fn process(&self) -> Option<&Process> {
        if let State::Running(process) = &self.state { Some(process) } else { None }
    }

    /// The member list of its process.
    pub(super) fn list(&self) -> Option<&Cluster> {
        self.process().map(|process| process.applier.cluster())
    }

    pub(super) fn is_down(&self) -> bool {
        matches!(self.state, State::Down)
    }

    pub(super) fn unix_time(&self, now: Duration) -> Duration {
        match self.clock {
            Clock::Right => START_TIME + now,
            Clock::Ahead => START_TIME + CLOCK_LEAD + now,
            Clock::Unset => now,
        }
    }

    /// A copy of its database file.
    pub(super) fn snapshot(&self) -> Result<Vec<u8>, Box<dyn Error>> {
        let file = self.disk.open(&self.files().database_path(), Open::Read)?;
        let mut bytes = vec![0; file.len()? as usize];
        file.read_exact_at(&mut bytes, 0)?;
        Ok(bytes)
    }
}

impl Site {
    /// Replaces the data of a machine as `etcdutl snapshot restore` does, and returns the revision
    /// of the snapshot. With `sets_aside`, the tool reads the old data.
    pub(super) fn restore(
        &mut self,
        index: usize,
        snapshot: &[u8],
        cluster: &Cluster,
        requested: Option<u64>,
        sets_aside: bool,
    ) -> Checked<i64> {
        self.crash(index);
        self.log(|| format!("m{index} is restored with {requested:?}, set aside: {sets_aside}"));
        let machine = &mut self.machines[index];
        let options = self.settings.boot_options(machine.unix_time(self.now));
        let files = files_on(MemDisk::new());
        let write = || -> Result<i64, Box<dyn Error>> {
            let old = match sets_aside {
                true => OldData::read(machine.files().try_lock(Access::Read)?.survey()),
                false => OldData::default(),
            };
            let mut cluster = cluster.clone();
            let member = cluster.member_by_name(&machine.identity.name).ok_or("no such member")?;
            cluster.set_ids(member.id, cluster.id());
            let disk = &files.disk;
            let path = files.database_path();
            disk.create_dir_all(&files.snap_dir(), DIR_MODE)?;
            disk.open(&path, Open::Create(FILE_MODE))?.write_all_at(snapshot, 0)?;
            let (mut backend, mut committer) = Backend::open(disk.clone(), &path, options.backend)?;
            let bump = Bump { requested, highest_backed_up: 0, old, unix_time: options.unix_time };
            let prepared = restore::prepare_database(&mut cluster, &mut backend, bump)?;
            committer.commit(backend.freeze().ok_or("nothing to write")?)?;
            committer.repeat_commit()?;
            prepared.record.map(|record| record.save(&files)).transpose()?;
            founding::write_log(disk, &cluster, &files.snap_dir(), &files.wal_dir, options.log)?;
            Ok(prepared.latest)
        };
        let latest = write().map_err(|err| format!("m{index} cannot be restored: {err}"))?;
        machine.disk = files.disk.crashed_with(Survival::All, |_| 0);
        Ok(latest)
    }

    /// Ends the process of a machine, and sometimes lets its power fail.
    pub(super) fn crash(&mut self, index: usize) {
        if !self.machines[index].is_down() {
            self.log(|| format!("m{index} stops"));
        }
        let machine = &mut self.machines[index];
        machine.state = State::Down;
        machine.remedies.clear();
        machine.disk.set_fault(None);
        if self.rng.chance(500_000) {
            let survival = *self.rng.pick(&[Survival::Nothing, Survival::Some]);
            machine.disk = machine.disk.crashed_with(survival, |bound| self.rng.below(bound));
        }
    }

    /// Runs code of a member. It may fail only if the disk has, and the machine then crashes.
    pub(super) fn guard<T>(
        &mut self,
        index: usize,
        work: impl FnOnce(&mut Self) -> Result<T, Exit>,
    ) -> Checked<Option<T>> {
        let failures = self.machines[index].disk.failures();
        let result = catch_panic(|| work(self));
        if self.machines[index].disk.failures() == failures && !self.lineage.is_in_doubt() {
            return result.map(Some).map_err(|exit| format!("m{index} has exited: {exit:?}"));
        }
        if result.is_err() || self.machines[index].disk.failures() != failures {
            self.crash(index);
            return Ok(None);
        }
        Ok(result.ok())
    }

    /// Starts a machine that is down, as `server` does.
    pub(super) fn start(&mut self, index: usize) -> Checked {
        if !self.machines[index].is_down() {
            return Ok(());
        }
        self.machines[index].incarnation = self.next_number();
        let machine = &self.machines[index];
        if machine.is_etcd {
            return self.boot(index);
        }
        let files = machine.files();
        let open = |site: &mut Self| Pending::open(&files, site.settings.timeouts(), site.now);
        match self.guard(index, |site| open(site).map_err(exit))? {
            Some(Some(pending)) => {
                self.log(|| format!("m{index} waits"));
                self.machines[index].state = State::Waiting(Box::new(pending));
                self.step_waiting(index)
            }
            Some(None) => self.boot(index),
            None => Ok(()),
        }
    }

    /// Lets a member that waits take a step, and boots it once it has decided.
    pub(super) fn step_waiting(&mut self, index: usize) -> Checked {
        let is_decided = self.guard(index, |site| {
            let machine = &mut site.machines[index];
            let unix_time = machine.unix_time(site.now);
            let State::Waiting(pending) = &mut machine.state else { return Ok(false) };
            for Notice { peer, remedy } in pending.step(site.now, unix_time).map_err(exit)? {
                machine.remedies.insert(peer, remedy);
            }
            Ok(pending.is_decided())
        })?;
        if is_decided != Some(true) {
            return Ok(());
        }
        let machine = &mut self.machines[index];
        let options = self.settings.boot_options(machine.unix_time(self.now));
        let State::Waiting(pending) = std::mem::replace(&mut machine.state, State::Down) else {
            return Ok(());
        };
        machine.remedies.clear();
        let doubt = pending.doubt();
        if doubt.is_some() {
            self.count(JOINED_LATE);
        }
        let is_earlier = |cluster_id| self.lineage.earlier_cluster_ids.contains(&cluster_id);
        self.lineage.has_warned |= doubt.is_some() && pending.cluster_id().is_some_and(is_earlier);
        match self.guard(index, |_| pending.complete(&options).map_err(exit))? {
            Some(_) => self.boot(index),
            None => {
                self.count(INTERRUPTED);
                Ok(())
            }
        }
    }

    /// Takes the steps of `--force-new-cluster` on the files. Returns whether all have succeeded.
    pub(super) fn force(&mut self, index: usize) -> Checked<bool> {
        let machine = &self.machines[index];
        let files = machine.files();
        let options = self.settings.boot_options(machine.unix_time(self.now));
        let force = |site: &mut Self| -> Result<(), boot::Error> {
            if let Some(mut pending) = Pending::open(&files, site.settings.timeouts(), site.now)? {
                pending.decide_alone(options.unix_time)?;
                pending.complete(&options)?;
            }
            let prepared = boot::prepare(&files, &Start::Forced)?;
            let (opened, state) = prepared.open(files.disk.clone(), &options)?;
            opened.resume(state.expect("the member has data"), &Start::Forced).map(drop)
        };
        Ok(self.guard(index, |site| force(site).map_err(exit))?.is_some())
    }

    fn boot(&mut self, index: usize) -> Checked {
        let outputs = self.guard(index, |site| {
            let machine = &mut site.machines[index];
            let settings = Settings { checks_identity: !machine.is_etcd, ..site.settings.clone() };
            let Machine { disk, identity, incarnation, .. } = &*machine;
            let seed = incarnation << 16;
            let mut process =
                Process::boot_in(&Start::Ordinary, disk, identity, &settings, seed, site.now)?;
            if let Some(finding) = process.findings.first() {
                return Err(Exit::Refused(format!("etcd could not use the files: {finding}")));
            }
            // The observer assumes one cluster with one history.
            machine.observer = Observer::default();
            machine.observer.checks_disabled = true;
            let mut outputs = Vec::new();
            process.begin(&mut outputs, &mut machine.observer)?;
            let cluster_id = process.applier.cluster().id();
            let revision = process.reader.current_revision();
            site.cluster_ids.insert(cluster_id);
            let is_etcd = machine.is_etcd;
            machine.state = State::Running(Box::new(process));
            site.log(|| format!("m{index} runs in {cluster_id:x} at {revision}, etcd: {is_etcd}"));
            Ok(outputs)
        })?;
        self.dispatch(index, outputs.unwrap_or_default())
    }
}

fn exit(error: boot::Error) -> Exit {
    Exit::Disk(error.to_string())
}
