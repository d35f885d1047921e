//! Schedules the stages of a member, simulates its clock, and routes their output.

use std::time::Duration;

use super::node::{ClockOrigin, Work};
use super::{Action, Node, Timer, World};
use crate::plan::{MS, SECOND};
use crate::process::{ApplyBacklog, Exit, Output, Process, STAGES, Stage, catch_panic};
use crate::trace;

/// The maximum time that a slow disk takes for one run of a stage: longer than an election.
const STALL_MAX: u64 = 4 * SECOND;

/// A starved process runs for the first tenth of each period of this length.
const STARVED_PERIOD: u64 = 200 * MS;

impl World {
    /// How long a member's process is still suspended; `None` if this incarnation is over.
    pub(crate) fn remaining_suspension(&self, node: usize, incarnation: u64) -> Option<u64> {
        let node = &self.nodes[node];
        let phase = self.now % STARVED_PERIOD;
        let is_starved = self.now < node.starved_until && phase >= STARVED_PERIOD / 10;
        let starved = if is_starved { STARVED_PERIOD - phase } else { 0 };
        if node.incarnation != incarnation || node.process.is_none() {
            return None;
        }
        Some(node.paused_until.saturating_sub(self.now).max(starved))
    }

    /// Like [`World::remaining_suspension`], for one stage of the process.
    fn remaining_stage_suspension(
        &self,
        node: usize,
        incarnation: u64,
        stage: Stage,
    ) -> Option<u64> {
        let mut wait = self.remaining_suspension(node, incarnation)?;
        if stage == Stage::Apply {
            wait = wait.max(self.nodes[node].apply_delay.until.saturating_sub(self.now));
        }
        if let Some((stalled_stage, until)) = self.nodes[node].stalled_stage
            && stalled_stage == stage
        {
            wait = wait.max(until.saturating_sub(self.now));
        }
        Some(wait)
    }

    /// The time on the member's own clock.
    pub(crate) fn clock(&self, node: usize) -> Duration {
        let Node {
            clock_rate_ppm: rate, clock_origin: ClockOrigin { world_time, local_time }, ..
        } = self.nodes[node];
        let passed = u128::from(self.now - world_time) * u128::from(rate) / 1_000_000;
        Duration::from_nanos(local_time + passed as u64)
    }

    /// Draws a new speed for a member's clock, within the drift of the plan.
    pub fn randomize_clock_rate(&mut self, node: usize) {
        self.set_clock(node, self.plan.max_clock_drift, 0);
    }

    /// Lets a member's clock jump forward by `jump`, and draws a new speed, which is off by up to
    /// `max_clock_drift` parts per million. Clocks never go back, because members use the system's
    /// monotonic clock.
    pub fn set_clock(&mut self, node: usize, drift: u64, jump: u64) {
        let now = self.clock(node).as_nanos() as u64 + jump;
        let host = &mut self.nodes[node];
        host.clock_origin = ClockOrigin { world_time: self.now, local_time: now };
        host.clock_rate_ppm = 1_000_000 - drift + self.rng.below(2 * drift + 1);
    }

    pub(super) fn run_stage(&mut self, node: usize, incarnation: u64, stage: Stage) {
        let Some(wait) = self.remaining_stage_suspension(node, incarnation, stage) else { return };
        if wait > 0 {
            self.stages_resume_at = self.stages_resume_at.max(self.now + wait);
            return self.after(wait, Action::Run { node, incarnation, stage });
        }
        if stage == Stage::Disk && self.maybe_tear(node) {
            return;
        }
        let mut work = None;
        if stage == Stage::Apply {
            work = self.nodes[node].apply_delay.work.take();
            if work.is_none() && self.start_applying(node) {
                return self.run_stage(node, incarnation, stage);
            }
        } else if stage == Stage::Disk && self.latency.is_some() {
            work = Some(Work { inputs: self.nodes[node].inputs_in_fsync, time_per_entry: 0 });
        } else if stage == Stage::Consensus && self.nodes[node].is_tear_due {
            work = Some(Work { inputs: usize::MAX, time_per_entry: 0 });
        }
        self.nodes[node].is_stage_scheduled[stage as usize] = false;
        let Work { inputs: batch, time_per_entry } =
            work.unwrap_or_else(|| Work { inputs: *self.rng.pick(&[1, 4, 64]), time_per_entry: 0 });
        let now = self.clock(node);
        self.trace.add(self.now, &[trace::STAGE, node as u64, stage as u64, batch as u64]);
        let mut out = Vec::new();
        let Some(process) = &mut self.nodes[node].process else { return };
        let result = catch_panic(|| process.run(stage, batch, now, &mut out, &mut self.observer));
        for output in &mut out {
            if let Output::Reply(reply) = output {
                reply.took = Duration::from_nanos(time_per_entry);
            }
        }
        self.after_step(node, out, result);
    }

    /// Makes the apply stage busy with the entries that wait for it, if they take time. Returns
    /// whether they do.
    fn start_applying(&mut self, node: usize) -> bool {
        let host = &mut self.nodes[node];
        if !self.faults_enabled || self.plan.apply_time + host.apply_delay.extra_delay == 0 {
            return false;
        }
        let Some(process) = &host.process else { return false };
        let ApplyBacklog { inputs, entries } = process.apply_backlog();
        if entries == 0 {
            return false;
        }
        let base_time = (self.rng.below(self.plan.apply_time + 1) * entries as u64).min(STALL_MAX);
        let time = base_time + std::mem::take(&mut host.apply_delay.extra_delay);
        host.apply_delay.until = self.now + time;
        host.apply_delay.total += time;
        host.apply_delay.work = Some(Work { inputs, time_per_entry: time / entries as u64 });
        true
    }

    pub(super) fn check_pace(&mut self, node: usize, incarnation: u64) {
        let Some(wait) = self.remaining_stage_suspension(node, incarnation, Stage::Consensus)
        else {
            return;
        };
        if wait > 0 {
            return self.after(wait, Action::CheckSlowLeader { node, incarnation });
        }
        let now = self.clock(node);
        let mut out = Vec::new();
        let Some(process) = &mut self.nodes[node].process else { return };
        process.is_slow_leader_check_scheduled = false;
        let result =
            catch_panic(|| process.run(Stage::Consensus, 0, now, &mut out, &mut self.observer));
        self.after_step(node, out, result);
    }

    /// Wakes the consensus stage when its next check of the pace is due.
    fn schedule_slow_leader_check(&mut self, node: usize) {
        let Some(process) = &mut self.nodes[node].process else { return };
        let Some(due) = process.replica.pace_due() else { return };
        if !std::mem::replace(&mut process.is_slow_leader_check_scheduled, true) {
            // A millisecond later, so that a slow clock has reached the time, too.
            let delay = due.saturating_sub(self.clock(node)).as_nanos() as u64 + MS;
            self.after(
                delay,
                Action::CheckSlowLeader { node, incarnation: self.nodes[node].incarnation },
            );
        }
    }

    pub(super) fn timer(&mut self, node: usize, incarnation: u64, timer: Timer) {
        let stage = match timer {
            Timer::Tick => Stage::Consensus,
            Timer::Apply => Stage::Apply,
            Timer::Watch => Stage::Watch,
            Timer::Purge => Stage::Disk,
        };
        let Some(wait) = self.remaining_stage_suspension(node, incarnation, stage) else { return };
        if wait > 0 {
            return self.after(wait, Action::Timer { node, incarnation, timer });
        }
        if timer == Timer::Apply {
            self.query_free_space(node);
        }
        let now = self.clock(node);
        let mut out = Vec::new();
        let Some(process) = &mut self.nodes[node].process else { return };
        let result = match timer {
            Timer::Tick => {
                if !self.observer.checks_disabled && process.is_settled() {
                    self.observer.violations.extend(process.conf_state_mismatch());
                }
                process.tick(now);
                let result = match self.is_idle_phase {
                    true => process.run(stage, 1, now, &mut out, &mut self.observer),
                    false => Ok(()),
                };
                result.map(|()| self.plan.settings.tick)
            }
            Timer::Apply => {
                let result = catch_panic(|| process.apply_tick(now, &mut out, &mut self.observer));
                let min_interval = Duration::from_millis(if self.is_idle_phase { 500 } else { 0 });
                result.map(|interval| interval.max(min_interval))
            }
            Timer::Watch => {
                process.watch_tick(now, &mut out);
                let is_idle = self.is_idle_phase || self.plan.schedule.is_some();
                Ok(Duration::from_millis(if is_idle { 1000 } else { 100 }))
            }
            Timer::Purge => {
                let result = process.purge();
                result.map(|()| Duration::from_secs(if self.is_idle_phase { 30 } else { 3 }))
            }
        };
        let result = result.map(|interval| {
            let rate = u128::from(self.nodes[node].clock_rate_ppm);
            let interval = (interval.as_nanos() * 1_000_000 / rate) as u64;
            self.after(interval, Action::Timer { node, incarnation, timer });
        });
        self.after_step(node, out, result);
        if timer == Timer::Watch && self.has_operator_errors() {
            self.dial_peers(node);
        }
    }

    /// Passes on the output of a member's step, and schedules its next steps.
    pub fn after_step(&mut self, node: usize, out: Vec<Output>, result: Result<(), Exit>) {
        let incarnation = self.nodes[node].incarnation;
        for output in out {
            match output {
                Output::Send(message) => self.send(node, message),
                Output::SendSnapshot(message, database) => {
                    self.send_snapshot(node, message, database);
                }
                Output::Audit(event) => {
                    self.audit(node, event).expect("only an audit makes a member exit");
                }
                Output::Probe(to) => self.send_probe(node, to),
                Output::QueryMembers(peer) => self.query_member_list(node, peer),
                // As in etcd, it stays for a moment, so that the others learn that the removal is
                // committed.
                Output::Removed => {
                    self.after(SECOND, Action::ExitRemovedMember { node, incarnation })
                }
                other => {
                    let delay = self.rng.between(1_000, 100_000);
                    self.send_to_rpc_layer(node, delay, other);
                }
            }
        }
        if let Err(exit) = result {
            return self.handle_exit(node, &exit);
        }
        self.schedule(node);
    }

    /// Passes an output to the member's RPC layer, which handles them in order, also after a pause.
    pub(crate) fn send_to_rpc_layer(&mut self, node: usize, delay: u64, output: Output) {
        self.nodes[node].outputs.push_back(output);
        self.after(delay, Action::RpcOutput { node, incarnation: self.nodes[node].incarnation });
    }

    pub(super) fn handle_next_output(&mut self, node: usize, incarnation: u64) {
        let Some(wait) = self.remaining_suspension(node, incarnation) else { return };
        if wait > 0 {
            self.after(wait, Action::RpcOutput { node, incarnation });
        } else if let Some(output) = self.nodes[node].outputs.pop_front() {
            self.scenario_requests.observe_output(&output);
            self.handle_output(node, output);
        }
    }

    /// Schedules each stage that has something to do.
    pub fn schedule(&mut self, node: usize) {
        self.schedule_slow_leader_check(node);
        for stage in STAGES {
            let host = &mut self.nodes[node];
            let has_work = host.process.as_ref().is_some_and(|process| process.has_work(stage));
            if !has_work || std::mem::replace(&mut host.is_stage_scheduled[stage as usize], true) {
                continue;
            }
            let incarnation = host.incarnation;
            let slowdown = host.disk_slowdown;
            if stage == Stage::Disk {
                host.inputs_in_fsync = host.process.as_deref().map_or(0, Process::disk_inputs);
            }
            let syncs = match stage {
                Stage::Disk => 1,
                Stage::Commit => 2,
                _ => 0,
            };
            let fsync_delay = self.latency.map_or(0, |latency| syncs * latency.sync);
            let (low, high) = match stage {
                Stage::Consensus | Stage::Apply | Stage::Watch => (5_000, 50_000),
                Stage::Disk => (50_000, MS),
                Stage::Scans => (MS, 50 * MS),
                Stage::Commit => (MS, 5 * MS),
            };
            let delay_factor =
                if self.rng.chance(50_000) { self.plan.stage_delay_factor } else { 1 };
            let slowdown = if matches!(stage, Stage::Disk | Stage::Commit) { slowdown } else { 1 };
            let max_delay = if slowdown > 1 { STALL_MAX } else { SECOND };
            let delay = (self.rng.between(low, high) * delay_factor * slowdown).min(max_delay)
                + fsync_delay;
            self.after(delay, Action::Run { node, incarnation, stage });
        }
    }
}
