//! The startup and exit of a member's process, with or without a power failure.

use apply::LearnerSpace;
use platform::Survival;
use replica::boot;
use replica::heal::Start;

use super::site::Applying;
use super::{Action, Timer, World};
use crate::front_door::FrontDoor;
use crate::nemesis::{Fault, FaultEnd};
use crate::plan::{MS, SECOND};
use crate::process::{Death, Process, Settings, guarded};
use crate::relay::Relaying;

impl World {
    pub(crate) fn handle_death(&mut self, site: usize, death: &Death) {
        self.trace.say(self.now, || format!("m{site} ends: {death:?}"));
        let has_sound_disk = self.sites[site].disk.failures() == self.sites[site].failures_before;
        if (self.has_mistakes() && has_sound_disk) || self.is_caused_by_operator(site, death) {
            return self.supervise(site, death);
        }
        // A process may exit by itself only after an error of its disk.
        if let Death::Disk(why) = death
            && has_sound_disk
        {
            self.observer
                .violation(format!("m{site} ends, with nothing wrong with its disk: {why}"));
        }
        let is_killed_on_disk_error = self.repair_disk_after_kill(site);
        // A process that exits after a failed fsync leaves much that is not on disk, so the power
        // often fails, too.
        let is_crash = matches!(death, Death::Disk(_))
            && (self.sites[site].loses_power_on_disk_error
                || (!is_killed_on_disk_error && self.rng.chance(500_000)));
        match is_crash {
            true => self.crash(site),
            false => self.kill(site),
        }
        match death {
            Death::Disk(_) => {
                let delay = self.rng.between(50 * MS, 2 * SECOND);
                self.after(delay, Action::Boot(site));
                if is_killed_on_disk_error
                    && self.plan.has(Fault::Crash)
                    && self.rng.chance(300_000)
                {
                    let falls = delay + self.rng.below(300 * MS);
                    self.after(falls, Action::EndFault(FaultEnd::Crash(site)));
                }
            }
            Death::Removed if !self.has_mistakes() => self.sites[site].is_gone = true,
            _ if self.has_mistakes() => self.after(SECOND, Action::Boot(site)),
            Death::Removed => {}
            Death::Panic(why) => self.observer.violation(format!("panic: {why}")),
            Death::Fatal(why) | Death::Refused(why) => {
                self.observer.violation(format!("m{site} can't go on: {why}"))
            }
        }
    }

    /// Makes a disk work again after the process was killed within an operation. Returns whether it
    /// was.
    fn repair_disk_after_kill(&mut self, site: usize) -> bool {
        let place = &mut self.sites[site];
        let is_killed_on_disk_error = std::mem::take(&mut place.is_killed_on_disk_error);
        if is_killed_on_disk_error {
            place.disk.set_fault(None);
        }
        is_killed_on_disk_error
    }

    /// Kills a process. What it has written stays in the page cache.
    pub fn kill(&mut self, site: usize) {
        if self.sites[site].process.is_some() && !self.has_mistakes() {
            self.report_gone(site);
        }
        let place = &mut self.sites[site];
        place.process = None;
        place.door = FrontDoor::default();
        place.outputs.clear();
        place.relaying = Relaying::default();
        place.applying = Applying::default();
        place.healer.task = None;
        place.host.role = None;
        place.backup = None;
        place.scheduled = Default::default();
        place.life += 1;
        place.paused_until = 0;
        place.stalled = None;
        self.watchers.handle_death(site);
        self.hang_up(site);
        self.break_streams(Some(site));
    }

    /// Kills a process, and lets the power fail.
    pub fn crash(&mut self, site: usize) {
        self.kill(site);
        // A failure within an operation is more likely to leave parts of what was written.
        let ways =
            [Survival::Nothing, Survival::All, Survival::Some, Survival::Some, Survival::Some];
        let ways = if self.sites[site].loses_power_on_disk_error { &ways[..] } else { &ways[..3] };
        let survival = *self.rng.pick(ways);
        let mut rng = self.rng.fork();
        let disk = self.sites[site].disk.crashed_with(survival, |bound| rng.below(bound));
        self.count_losses(disk.losses());
        self.sites[site].disk = disk;
        self.sites[site].loses_power_on_disk_error = false;
        self.note_power_failure(site);
    }

    pub(super) fn boot(&mut self, site: usize) {
        let place = &mut self.sites[site];
        if place.process.is_some() || place.healer.task.is_some() || place.is_gone {
            return;
        }
        if self.now < place.machine.ready_at {
            return;
        }
        if !self.is_hostile || place.failed_boots > 3 {
            self.mend_disk(site);
        }
        self.sites[site].failures_before = self.sites[site].disk.failures();
        if let Err(death) = self.complete_takeover(site) {
            return self.handle_death(site, &death);
        }
        let forces = self.take_force_flag(site);
        if self.heals(site) {
            self.boot_healing(site, forces);
        } else {
            self.start_process(site, if forces { &Start::Forced } else { &Start::Ordinary });
        }
    }

    /// The settings with which the process of a site starts.
    pub(crate) fn settings_of(&self, site: usize) -> Settings {
        let place = &self.sites[site];
        let learner_space = if place.host.bound.is_some() {
            LearnerSpace::FallsBehind
        } else if self.heals(site) {
            LearnerSpace::IgnoresQuota
        } else {
            LearnerSpace::RaisesAlarm
        };
        Settings {
            max_learners: self.max_learners(site),
            space: place.space.clone(),
            learner_space,
            ..self.plan.settings.clone()
        }
    }

    /// Starts a process, or schedules another attempt. Returns whether the start failed although the disk worked.
    pub(crate) fn start_process(&mut self, site: usize, start: &Start) -> bool {
        let is_forced = match self.has_mistakes() {
            true => self.read_flags(site, start),
            false => self.ask_for_ids(site, start).map(|()| false),
        };
        let heals = self.heals(site);
        let keeps_ids = !self.has_operator();
        let settings = self.settings_of(site);
        let place = &mut self.sites[site];
        place.life += 1;
        let life = place.life;
        let seed = self.rng.draw();
        let now = self.clock(site);
        let place = &mut self.sites[site];
        let booted = is_forced.clone().and_then(|_| {
            guarded(|| Process::boot_in(start, &place.disk, &place.identity, &settings, seed, now))
        });
        let booted = booted.and_then(|process| {
            if keeps_ids {
                process.expect_ids(&place.identity)?;
            }
            if heals {
                boot::check_pages(start, process.reader.backend()).map_err(Death::Disk)?;
            }
            Ok(process)
        });
        let is_damaged = matches!(booted, Err(Death::Disk(_) | Death::Panic(_)))
            && place.disk.failures() == place.failures_before;
        self.trace.add(self.now, &[4, site as u64, life, u64::from(booted.is_ok())]);
        match booted {
            Ok(mut process) => {
                place.failed_boots = 0;
                place.is_corrupted = false;
                if self.has_standbys() {
                    self.note_boot(site, &process);
                }
                // The member is not to blame for corrupted files, or for volumes and flags that an
                // operator has mixed up.
                if self.sites[site].has_flipped_bit
                    || self.has_mistakes()
                    || self.observer.short_listed.contains(&process.id)
                {
                    process.findings.clear();
                }
                if let Some(settings) = &self.sites[site].space {
                    process.tell_space(settings, self.sites[site].looks_full);
                }
                if process.applier.waits_for_disk() {
                    process.guard_disk();
                }
                let mut out = Vec::new();
                let result = process.begin(&mut out, &mut self.observer);
                self.sites[site].process = Some(Box::new(process));
                if self.has_mistakes() {
                    self.note_start(site, is_forced == Ok(true));
                } else if self.has_standbys() {
                    self.begin_role(site);
                }
                for timer in [Timer::Tick, Timer::Apply, Timer::Watch, Timer::Purge] {
                    let delay = self.rng.below(100 * MS);
                    self.after(delay, Action::Timer(site, life, timer));
                }
                let wal::Metadata { node_id, cluster_id } = self.sites[site].identity.metadata;
                self.trace
                    .say(self.now, || format!("m{site} starts as {node_id:x} of {cluster_id:x}"));
                self.after_step(site, out, result);
            }
            Err(death) => {
                // With standbys, a start may be refused until the operator adds the member anew.
                let counts = self.plan.standbys == 0 || !matches!(death, Death::Refused(_));
                place.failed_boots += u64::from(counts);
                self.repair_disk_after_kill(site);
                let place = &mut self.sites[site];
                self.trace.say(self.now, || {
                    let disk = place.disk.describe();
                    format!("m{site} can't start: {death:?}, with\n{disk}")
                });
                if place.is_corrupted && place.failed_boots > 1 && !self.plan.heals() {
                    self.give_up(site);
                    return is_damaged;
                }
                if place.failed_boots > 10 || matches!(death, Death::Panic(_)) {
                    self.observer.violation(format!("m{site} can't start: {death:?}"));
                }
                if self.sites[site].loses_power_on_disk_error {
                    self.crash(site);
                }
                let delay = self.rng.between(100 * MS, SECOND);
                self.after(delay, Action::Boot(site));
            }
        }
        is_damaged
    }
}
