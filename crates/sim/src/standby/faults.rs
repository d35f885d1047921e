//! Crashes, full or failing disks, and trouble on the links between the sites.

use std::io;
use std::time::Duration;

use platform::{Fault, Survival};
use raft::{Message, MessageType};

use super::sites::{Sites, TICK};
use crate::mask::Mask;
use crate::rng::Rng;

pub(super) struct Faults {
    /// Whether faults are drawn.
    pub(super) are_on: bool,
    /// Whether nothing passes between the sites.
    pub(super) is_split: bool,
    /// For each machine, until when no entries reach it from the other site. Heartbeats still do.
    pub(super) clogged_until: Vec<Duration>,
    pub(super) struck: Vec<u64>,
    drawn: u64,
    rng: Rng,
    mask: Mask,
}

impl Faults {
    pub(super) fn new(machines: usize, rng: Rng, mask: Mask) -> Self {
        let clogged_until = vec![Duration::ZERO; machines];
        Self {
            are_on: false,
            is_split: false,
            clogged_until,
            struck: Vec::new(),
            drawn: 0,
            rng,
            mask,
        }
    }

    /// Returns the generator of a fault, if one strikes. The chance is in a million.
    fn strike(&mut self, chance: u64) -> Option<Rng> {
        if !self.are_on || !self.rng.chance(chance) {
            return None;
        }
        let rng = self.rng.fork();
        self.drawn += 1;
        self.mask.has_fault(self.drawn).then(|| {
            self.struck.push(self.drawn);
            rng
        })
    }
}

impl Sites {
    pub(super) fn draw_fault(&mut self) {
        let Some(mut rng) = self.faults.strike(70_000) else { return };
        let number = rng.below(self.machines.len() as u64) as usize;
        if self.space.is_some() && rng.chance(400_000) {
            self.set_disk_full(number, !self.machines[number].is_disk_full);
        } else if rng.chance(500_000) {
            self.say(|| format!("the link of m{number} is clogged"));
            self.faults.clogged_until[number] = self.now + TICK * rng.between(3, 25) as u32;
        } else if self.running(number).is_some() {
            self.crash(number);
        }
    }

    /// May let the disk of a member fail at one of the operations of its takeover.
    pub(super) fn endanger(&mut self, number: usize) {
        let fault = |mut rng: Rng| Fault { after: rng.below(80), error: io::ErrorKind::Other };
        self.machines[number].disk.set_fault(self.faults.strike(400_000).map(fault));
    }

    /// Lets the power fail. The member starts again soon.
    pub(super) fn crash(&mut self, number: usize) {
        let was_endangered = self.machines[number].disk.failures() > 0;
        self.switch_off(number);
        self.machines[number].starts_at = Some(self.now + TICK * self.rng.between(1, 6) as u32);
        if was_endangered {
            self.endanger(number);
        }
    }

    /// Lets the power fail until [`Sites::switch_on`].
    pub(super) fn switch_off(&mut self, number: usize) {
        self.say(|| format!("m{number} loses power"));
        let survival = *self.rng.pick(&[Survival::Nothing, Survival::All, Survival::Some]);
        let machine = &mut self.machines[number];
        machine.disk = machine.disk.crashed_with(survival, |bound| self.rng.below(bound));
        machine.running = None;
        machine.starts_at = None;
    }

    pub(super) fn switch_on(&mut self, number: usize) {
        self.machines[number].starts_at = Some(self.now);
    }

    pub(super) fn end_faults(&mut self) {
        self.faults.are_on = false;
        self.faults.clogged_until.fill(Duration::ZERO);
        for number in 0..self.machines.len() {
            self.machines[number].disk.set_fault(None);
            self.set_disk_full(number, false);
        }
    }

    /// Whether the second site, where the operator is, reaches a machine.
    pub(super) fn reaches(&self, number: usize) -> bool {
        !self.faults.is_split || self.second.contains(&number)
    }

    pub(super) fn carries(&self, from: usize, to: usize, message: &Message) -> bool {
        let has_entries = matches!(message.msg_type, MessageType::App | MessageType::Snap);
        let is_clogged = has_entries && self.now < self.faults.clogged_until[to];
        self.first.contains(&from) == self.first.contains(&to)
            || !(self.faults.is_split || is_clogged)
    }
}
