//! Tears the WAL writes that carry membership changes or snapshots.
//!
//! Such writes are rare, so a power failure at a random time almost never hits one. Runs with power
//! failures therefore aim at them, and a scenario builds the largest of them on purpose.

use std::path::PathBuf;

use cluster::promote_context;
use platform::{Disk as _, File as _, MemDisk, Moment, Open, Survival};
use raft::ConfChangeType;

use crate::bottlenecks;
use crate::crash::image::{Sectors, SurvivingWrites};
use crate::membership::Change;
use crate::nemesis::Fault;
use crate::net::Throttle;
use crate::plan::{MS, SECOND};
use crate::process::{Exit, Stage, catch_panic};
use crate::rng::Rng;
use crate::run::{self, Options, Report};
use crate::world::{Action, World};

const TORN_CHANGE: &str = "torn membership change";
const TORN_SNAPSHOT: &str = "torn snapshot";
const TORN_SNAPSHOT_WITH_ENTRIES: &str = "torn snapshot with entries";
const LOST_COMMIT: &str = "restart with a lost commit index";
/// The events that must occur at least once across many seeds.
pub const EVENTS: [&str; 4] = [TORN_CHANGE, TORN_SNAPSHOT, TORN_SNAPSHOT_WITH_ENTRIES, LOST_COMMIT];

/// How many of a million such writes are torn in a run with power failures.
const TEAR_RATE: u64 = 100_000;
const SECTOR_BYTES: usize = 512;
const VALUE_BYTES: u64 = 2000;
/// The link from the receiver of a snapshot to the leader.
const FAR: Throttle = Throttle { nanos_per_byte: 0, delay: 300 * MS };
const STEP_TIMEOUT: u64 = 60 * SECOND;

/// What a member catches up with when its power fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scenario {
    /// The growth of the cluster from three voters to five.
    Changes,
    /// A snapshot, and the entries after it.
    Snapshots,
}

impl Scenario {
    /// The scenario that a seed runs, if any.
    pub(crate) fn of_seed(seed: u64) -> Option<Self> {
        match seed % 20 {
            3 => Some(Self::Changes),
            13 => Some(Self::Snapshots),
            _ => None,
        }
    }

    /// Runs the scenario. The faults end afterwards, and the usual checks follow.
    #[must_use]
    pub fn run(self, seed: u64, options: &Options) -> Report {
        let mut rng = Rng::new(seed);
        let mut plan = bottlenecks::draw_plan(&mut rng);
        plan.tear_scenario = Some(self);
        plan.members = 3;
        plan.settings.has_priorities = false;
        plan.settings.pre_vote = true;
        plan.settings.catchup_entries = 2;
        plan.settings.cache_bytes = 1 << 20;
        // The leader appends after its own last snapshot, which should be the one that it sends.
        plan.settings.snapshot_count = if self == Self::Snapshots { 0 } else { 10_000 };
        run::run_plan(seed, plan, rng, options)
    }
}

impl World {
    pub(crate) fn check_tears(&mut self, scenario: Scenario) {
        let Some(leader) = self.await_preferred_leader() else { return };
        let victim = (leader + 1) % self.nodes.len();
        match scenario {
            Scenario::Changes => self.tear_changes(victim),
            Scenario::Snapshots => (0..3).for_each(|_| self.tear_snapshot(victim)),
        }
    }

    /// The victim misses four changes. After the tear, it is alone with another initial member:
    /// they are a quorum of the former cluster, but not of the present one.
    fn tear_changes(&mut self, victim: usize) {
        self.kill(victim);
        for _ in 0..2 {
            self.add_voter();
            self.lose_commit_indexes();
        }
        self.write_until("write", |world| world.leader().is_some());
        self.catch_up_and_tear(victim);
        let minority = [victim, (victim + 1) % 3];
        for other in (0..self.nodes.len()).filter(|node| !minority.contains(node)) {
            for node in minority {
                self.net.block(node, other);
                self.net.block(other, node);
            }
        }
        self.after(0, Action::Boot(victim));
        self.run_until(self.now + 8 * SECOND);
    }

    fn tear_snapshot(&mut self, victim: usize) {
        self.kill(victim);
        let missed = self.observer.applied_index() + 10;
        self.write_until("write", |world| world.observer.applied_index() > missed);
        // Heartbeat responses that arrive after the transfer make the leader append at once.
        for other in (0..self.nodes.len()).filter(|node| *node != victim) {
            self.net.set_throttle(victim, other, FAR);
        }
        self.catch_up_and_tear(victim);
        self.net.unblock();
        self.after(0, Action::Boot(victim));
        self.run_until(self.now + 2 * SECOND);
    }

    fn catch_up_and_tear(&mut self, victim: usize) {
        self.nodes[victim].is_tear_due = true;
        self.after(0, Action::Boot(victim));
        self.write_until("catch up", |world| !world.nodes[victim].is_tear_due);
    }

    /// Adds a learner, and promotes it.
    fn add_voter(&mut self) {
        let node = self.nodes.len();
        let deadline = self.now + STEP_TIMEOUT;
        while self.now < deadline && self.observer.violations.is_empty() {
            let learner = self.nodes.get(node).map(|node| node.identity.metadata.node_id);
            match (self.leader(), learner) {
                (None, _) => {}
                (Some(_), Some(_)) if self.is_voter(node) => return,
                (Some(leader), None) => drop(self.add_member(Change::AddLearner, leader)),
                (Some(leader), Some(id)) => {
                    self.propose_change(leader, ConfChangeType::AddNode, id, promote_context(id));
                }
            }
            self.run_until(self.now + 50 * MS);
        }
    }

    /// Lets the power fail everywhere, and restarts the members that were running.
    fn lose_commit_indexes(&mut self) {
        let commit = |world: &Self, node: usize| {
            world.nodes[node].process.as_ref().map(|process| process.replica.logged_commit())
        };
        for node in self.running() {
            let before = commit(self, node);
            self.crash(node);
            self.after(0, Action::Boot(node));
            self.run_until(self.now);
            if commit(self, node) < before {
                self.count_event(LOST_COMMIT);
            }
        }
    }

    /// Writes values of several sectors, at least one, until a condition holds.
    fn write_until(&mut self, description: &str, condition: impl Fn(&Self) -> bool) {
        let deadline = self.now + STEP_TIMEOUT;
        let mut has_written = false;
        while self.now < deadline && self.observer.violations.is_empty() {
            if let Some(leader) = self.leader() {
                self.put_large(leader, VALUE_BYTES);
                has_written = true;
            }
            self.run_until(self.now + 40 * MS);
            if has_written && condition(self) {
                return;
            }
        }
        self.run_until_condition(deadline, description, condition);
    }

    /// Lets a snapshot whose write is to be torn wait for the leader's next append, so that Raft
    /// handles both in one iteration.
    pub(crate) fn delay_snapshot_before_tear(&mut self, node: usize) {
        if self.nodes[node].is_tear_due {
            self.nodes[node].stalled_stage = Some((Stage::Consensus, self.now + FAR.delay / 2));
        }
    }

    /// Sometimes lets the power fail while the disk stage writes a membership change or a snapshot.
    /// Returns whether it did.
    pub(crate) fn maybe_tear(&mut self, node: usize) -> bool {
        let host = &self.nodes[node];
        let is_planned = self.plan.has(Fault::CrashDuringIo) && self.now > SECOND;
        if !self.faults_enabled || !(host.is_tear_due || is_planned) {
            return false;
        }
        let Some(event) = host.process.as_ref().and_then(|process| {
            process.queued_writes().find_map(|persist| {
                let has_change = persist.entries.iter().any(|e| e.entry_type.is_conf_change());
                match persist.snapshot {
                    Some(_) if persist.entries.is_empty() => Some(TORN_SNAPSHOT),
                    Some(_) => Some(TORN_SNAPSHOT_WITH_ENTRIES),
                    None => has_change.then_some(TORN_CHANGE),
                }
            })
        }) else {
            return false;
        };
        // A stream of its own leaves the runs without a tear as they are.
        let mut rng = Rng::new(self.trace.hash());
        if !host.is_tear_due && !rng.chance(TEAR_RATE) {
            return false;
        }
        self.count_event(event);
        self.trace.log(self.now, || format!("m{node} loses power: {event}"));
        self.tear(node, &mut rng);
        true
    }

    /// Runs the disk stage, and goes on with a disk that a power failure could have left meanwhile.
    fn tear(&mut self, node: usize, rng: &mut Rng) {
        let now = self.clock(node);
        let host = &mut self.nodes[node];
        let Some(process) = &mut host.process else { return };
        let before = host.disk.crashed_with(Survival::All, |_| 0);
        host.disk.record();
        let result = catch_panic(|| {
            process.run(Stage::Disk, usize::MAX, now, &mut Vec::new(), &mut self.observer)
        });
        let moments = host.disk.recorded();
        if let Err(Exit::Panic(reason)) = result {
            return self.observer.violation(format!("panic: {reason}"));
        }
        let truncated = rng.chance(500_000).then(|| truncate_write(&before, &host.disk, rng));
        if let Some(image) = truncated.flatten().or_else(|| tear_operation(&moments, rng)) {
            host.disk = image;
        }
        if std::mem::take(&mut host.is_tear_due) {
            self.crash(node);
        } else {
            self.kill_and_restart(node, true);
        }
    }
}

/// The disk if one of the recorded writes has kept only some of its sectors.
fn tear_operation(moments: &[Moment], rng: &mut Rng) -> Option<MemDisk> {
    let follows_write = |moment: &&Moment| {
        let last = moment.unsynced().pop();
        last.is_some_and(|last| !last.is_name && last.operation == moment.operations())
    };
    let candidates: Vec<_> = moments.iter().filter(follows_write).collect();
    if candidates.is_empty() {
        return None;
    }
    let moment = rng.pick(&candidates);
    let sectors = [Sectors::FirstHalf, Sectors::SecondHalf, Sectors::First, Sectors::Odd];
    Some(SurvivingWrites::Torn(moment.operations(), *rng.pick(&sectors)).image(moment))
}

/// The disk if etcd had written the same records, which it does in one write, and only the first
/// sectors had survived. `None` if they fit into one sector, or have begun a segment.
fn truncate_write(before: &MemDisk, after: &MemDisk, rng: &mut Rng) -> Option<MemDisk> {
    let image = after.crashed_with(Survival::All, |_| 0);
    let files = image.files("/data/member/wal".as_ref()).into_iter().map(|(path, _)| path);
    let segment = files.filter(|path| path.extension() == Some("wal".as_ref())).max()?;
    let end_of_records = |disk: &MemDisk, path: &PathBuf| {
        let file = disk.open(path, Open::Read).ok()?;
        let mut bytes = vec![0; file.len().ok()? as usize];
        file.read_exact_at(&mut bytes, 0).ok()?;
        bytes.iter().rposition(|byte| *byte != 0)
    };
    // The last record may end with zeros, so the tear keeps a few bytes more.
    let first = (end_of_records(before, &segment)? + 32).div_ceil(SECTOR_BYTES);
    let last = end_of_records(&image, &segment)? / SECTOR_BYTES;
    if first > last {
        return None;
    }
    let kept = rng.between(first as u64, last as u64) as usize;
    let file = image.open(&segment, Open::ReadWrite).ok()?;
    let len = file.len().ok()?;
    file.set_len((kept * SECTOR_BYTES) as u64).and_then(|()| file.set_len(len)).ok()?;
    file.sync_all().ok()?;
    Some(image)
}
