//! Chooses which fault is injected into which member.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::File;
use std::io::Write as _;
use std::ops::Range;
use std::path::Path;
use std::thread;
use std::time::Duration;

use harness::process::Signal;

use crate::members::{COUNT, Members};
use crate::{Result, SURVIVOR};

/// How long a member is dead or paused: sometimes less than an election timeout, and mostly more.
const DOWNTIME_MILLIS: Range<u64> = 300..4000;
/// The time after a leader change. It is long enough for leases to expire, and much shorter than
/// [`crate::DAY`].
const QUIET_MILLIS: Range<u64> = 6000..12_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    KillLeader,
    KillFollower,
    PauseLeader,
    PauseFollower,
    Defragment,
    Replace,
}

const KINDS: [Kind; 6] = [
    Kind::KillLeader,
    Kind::KillFollower,
    Kind::PauseLeader,
    Kind::PauseFollower,
    Kind::Defragment,
    Kind::Replace,
];

pub(crate) struct FaultInjector {
    random: fastrand::Rng,
    /// Each kind happens once before any happens again, so that all parts of a run are alike.
    upcoming: Vec<Kind>,
    counts: BTreeMap<Kind, u64>,
    log: File,
}

impl FaultInjector {
    pub(crate) fn new(seed: u64, out: &Path) -> Result<Self> {
        let log = File::create(out.join("disturbances.log"))?;
        let random = fastrand::Rng::with_seed(seed);
        Ok(Self { random, upcoming: Vec::new(), counts: BTreeMap::new(), log })
    }

    /// Changes the leader, leaves the cluster alone for a while, disturbs one member, and waits
    /// until that serves again.
    pub(crate) fn inject_next(&mut self, members: &mut Members, now: Duration) -> Result {
        if self.upcoming.is_empty() {
            self.upcoming.extend(KINDS);
            self.random.shuffle(&mut self.upcoming);
        }
        let kind = self.upcoming.remove(0);
        // The survivor leads about every second time, so that the leaks of both roles add up.
        let previous = members.leader()?;
        let leader = if previous == SURVIVOR || kind == Kind::KillLeader {
            self.any_except(&[previous, SURVIVOR])
        } else {
            SURVIVOR
        };
        let target = match kind {
            Kind::KillLeader | Kind::PauseLeader => leader,
            Kind::KillFollower => self.any_except(&[leader, SURVIVOR]),
            Kind::PauseFollower => self.any_except(&[leader]),
            // A defragmentation would hide the growth of the survivor's file.
            Kind::Defragment | Kind::Replace => self.any_except(&[SURVIVOR]),
        };
        let name = |number: usize| &members.processes()[number].name;
        writeln!(self.log, "{now:.0?}: {} leads, then {kind:?} {}", name(leader), name(target))?;
        members.make_leader(leader)?;
        self.sleep(QUIET_MILLIS);
        match kind {
            Kind::KillLeader | Kind::KillFollower => {
                members.kill(target)?;
                self.sleep(DOWNTIME_MILLIS);
                members.launch(target)?;
            }
            Kind::PauseLeader | Kind::PauseFollower => {
                members.signal(target, Signal::STOP)?;
                self.sleep(DOWNTIME_MILLIS);
                members.signal(target, Signal::CONT)?;
            }
            Kind::Defragment => members.defragment(target)?,
            Kind::Replace => members.replace(target)?,
        }
        *self.counts.entry(kind).or_default() += 1;
        members.revision(target).map(drop)
    }

    fn any_except(&mut self, excluded: &[usize]) -> usize {
        let others: Vec<_> = (0..COUNT).filter(|number| !excluded.contains(number)).collect();
        others[self.random.usize(..others.len())]
    }

    fn sleep(&mut self, millis: Range<u64>) {
        thread::sleep(Duration::from_millis(self.random.u64(millis)));
    }
}

impl fmt::Display for FaultInjector {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} leader transfers", self.counts.values().sum::<u64>())?;
        self.counts.iter().try_for_each(|(kind, count)| write!(out, ", {count} {kind:?}"))
    }
}
