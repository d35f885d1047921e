//! The schedule of a run with operator errors. It names only nodes and times, so it means the same
//! with and without self-healing.

use crate::plan::{MS, SECOND};
use crate::rng::Rng;

/// The earliest start of a scenario, which leaves time to bootstrap the cluster and to write
/// something.
const FIRST_SCENARIO: u64 = 3 * SECOND;
/// How long clients keep writing after the operator's last action.
const TRAILING_WRITES: u64 = SECOND;

/// An action of the operator, a client or the hardware. An action on a disk restarts the process,
/// unless the operator has stopped it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScheduledAction {
    /// A client writes a new key through this node, or through the next one that serves.
    Write(usize),
    /// A client compacts the history.
    Compact(usize),
    /// The operator stops the process, and keeps it stopped.
    Stop(usize),
    /// The operator starts the process. From then on a supervisor restarts it whenever it exits.
    Start(usize),
    /// The power fails, and returns at once.
    Crash(usize),
    /// The node is cut off from all others.
    Isolate(usize),
    /// All partitions end.
    Reconnect,
    /// The volume is missing, so the process sees an empty mount point.
    Unmount(usize),
    /// The volume returns, and covers what was written to the mount point.
    Mount(usize),
    /// The data directory is wiped.
    Wipe(usize),
    /// The flags say `--initial-cluster-state=existing` from now on.
    SetStateExisting(usize),
    /// The operator takes an image of the machine.
    SnapshotDisk(usize),
    /// The machine is rolled back to its image.
    RollBack(usize),
    /// The operator saves a snapshot.
    Backup {
        /// The node that is tried first.
        node: usize,
        /// The number under which the snapshot is kept.
        slot: usize,
    },
    /// The operator replaces the data directory by a restore of that snapshot.
    Restore {
        /// The node whose directory is replaced.
        node: usize,
        /// The number of the snapshot.
        slot: usize,
    },
    /// Adds or removes `--force-new-cluster`. A running process keeps its flags.
    SetForceNewCluster {
        /// The node whose configuration changes.
        node: usize,
        /// Whether the flag is added.
        is_set: bool,
    },
    /// A second process starts with the flags of a node.
    StartClone {
        /// The node whose flags it has.
        original: usize,
        /// Whether it also has a copy of that node's data.
        has_data: bool,
    },
    /// That process is stopped permanently.
    StopClone,
    /// The operator removes the member with the URL of this node.
    Remove(usize),
    /// The operator adds a member.
    Add {
        /// The node whose URL the member has.
        node: usize,
        /// Whether it is added as a learner, and not as a voter.
        is_learner: bool,
    },
    /// The operator promotes that learner.
    Promote(usize),
    /// A value is silently corrupted, with a valid checksum, while the process runs.
    CorruptValue(usize),
    /// A page with old records is zeroed, while the process runs.
    CorruptPage(usize),
}

/// All actions of a run.
#[derive(Clone, Debug)]
pub struct Schedule {
    /// The actions with their times, in order.
    pub actions: Vec<(u64, ScheduledAction)>,
    /// When the faults end.
    pub end: u64,
    /// The names of the scenarios that the actions come from.
    pub scenarios: Vec<&'static str>,
}

/// Draws the actions of one scenario, starting at the given time.
type Scenario = fn(&mut ScheduleBuilder<'_>, u64);

/// The kinds of scenarios, with their weights.
const SCENARIOS: [(Scenario, u64); 7] = [
    (|builder, at| builder.late_volumes(at), 3),
    (|builder, at| builder.copy(at), 1),
    (|builder, at| builder.restore(at), 2),
    (|builder, at| builder.roll_back(at), 2),
    (|builder, at| builder.force_new_cluster(at), 1),
    (|builder, at| builder.change_members(at), 2),
    (|builder, at| builder.corruption(at), 3),
];

impl Schedule {
    /// Draws one to three scenarios, which may overlap, among crashes, partitions and writes.
    pub fn draw(rng: &mut Rng, initial_members: usize) -> Self {
        let mut builder =
            ScheduleBuilder { rng, initial_members, actions: Vec::new(), scenarios: Vec::new() };
        let scenarios: Vec<Scenario> = SCENARIOS
            .iter()
            .flat_map(|(scenario, weight)| (0..*weight).map(|_| *scenario))
            .collect();
        let mut at = FIRST_SCENARIO;
        for _ in 0..*builder.rng.pick(&[1, 1, 2, 2, 2, 3]) {
            at += builder.random_delay();
            let scenario = *builder.rng.pick(&scenarios);
            scenario(&mut builder, at);
        }
        let end = builder.actions.iter().map(|(at, _)| *at).max().unwrap_or(at) + TRAILING_WRITES;
        builder.add_hardware_faults(end);
        builder.clients(end);
        let ScheduleBuilder { mut actions, scenarios, .. } = builder;
        actions.retain(|(at, _)| *at < end);
        actions.sort_by_key(|(at, _)| *at);
        Self { actions, end, scenarios }
    }
}

struct ScheduleBuilder<'a> {
    rng: &'a mut Rng,
    initial_members: usize,
    actions: Vec<(u64, ScheduledAction)>,
    scenarios: Vec<&'static str>,
}

impl ScheduleBuilder<'_> {
    /// A time that is too short for an election, or enough for one, or enough for a replacement.
    fn random_delay(&mut self) -> u64 {
        let max_duration = *self.rng.pick(&[300 * MS, 2 * SECOND, 5 * SECOND]);
        self.rng.between(max_duration / 10, max_duration)
    }

    fn coin_flip(&mut self) -> bool {
        self.rng.chance(500_000)
    }

    fn node(&mut self) -> usize {
        self.rng.below(self.initial_members as u64) as usize
    }

    /// All initial members in a random order.
    fn shuffled_nodes(&mut self) -> Vec<usize> {
        let mut remaining: Vec<usize> = (0..self.initial_members).collect();
        let mut next = || remaining.swap_remove(self.rng.below(remaining.len() as u64) as usize);
        (0..self.initial_members).map(|_| next()).collect()
    }

    /// One initial member, a majority or all of them, and the rest. Records which of the three
    /// names fits.
    fn pick_group(&mut self, names: [&'static str; 3]) -> (Vec<usize>, Vec<usize>) {
        let size = self.rng.below(3) as usize;
        self.scenarios.push(names[size]);
        let mut group = self.shuffled_nodes();
        let rest = group.split_off([1, self.initial_members / 2 + 1, self.initial_members][size]);
        (group, rest)
    }

    /// Acts on the nodes, all at once or one after the other. Returns the time of the last action.
    fn schedule_for_each(
        &mut self,
        mut at: u64,
        nodes: &[usize],
        action: impl Fn(usize) -> ScheduledAction,
    ) -> u64 {
        let is_rolling = self.coin_flip();
        for (index, node) in nodes.iter().enumerate() {
            if is_rolling && index > 0 {
                at += self.random_delay();
            }
            self.actions.push((at, action(*node)));
        }
        at
    }

    fn stop_all(&mut self, at: u64) {
        self.actions
            .extend((0..self.initial_members).map(|node| (at, ScheduledAction::Stop(node))));
    }

    fn stop_for_a_while(&mut self, at: u64, node: usize) {
        let until = at + self.rng.between(2 * SECOND, 8 * SECOND);
        self.actions
            .extend([(at, ScheduledAction::Stop(node)), (until, ScheduledAction::Start(node))]);
    }

    fn late_volumes(&mut self, at: u64) {
        let (group, _) =
            self.pick_group(["one volume late", "some volumes late", "all volumes late"]);
        if self.rng.chance(200_000) {
            self.actions
                .extend(group.iter().map(|node| (at, ScheduledAction::SetStateExisting(*node))));
        }
        let return_at = self.schedule_for_each(at, &group, ScheduledAction::Unmount)
            + SECOND
            + self.random_delay();
        self.schedule_for_each(return_at, &group, ScheduledAction::Mount);
    }

    fn copy(&mut self, at: u64) {
        let nodes = self.shuffled_nodes();
        let has_data = self.rng.chance(300_000);
        self.scenarios.push(if has_data { "copied directory" } else { "copied configuration" });
        if self.coin_flip() {
            let down = nodes[self.rng.below(2) as usize];
            self.stop_for_a_while(at, down);
        }
        let start = at + self.random_delay();
        let end = start + SECOND + self.random_delay();
        self.actions.extend([
            (start, ScheduledAction::StartClone { original: nodes[0], has_data }),
            (end, ScheduledAction::StopClone),
        ]);
    }

    fn restore(&mut self, at: u64) {
        let (group, rest) = self.pick_group([
            "one member restored",
            "some members restored",
            "all members restored",
        ]);
        let older_backup = self.actions.len();
        let newer_backup = self.actions.len() + 1;
        let earliest_at = self.rng.between(2 * SECOND, at);
        let source = self.node();
        self.actions.extend([
            (earliest_at, ScheduledAction::Backup { node: source, slot: older_backup }),
            (at, ScheduledAction::Backup { node: source, slot: newer_backup }),
        ]);
        let uses_both_backups = self.rng.chance(250_000);
        let default_backup = *self.rng.pick(&[older_backup, newer_backup]);
        let action = |node: usize| {
            let alternating_backup = [older_backup, newer_backup][node % 2];
            let slot = if uses_both_backups { alternating_backup } else { default_backup };
            ScheduledAction::Restore { node, slot }
        };
        if self.rng.chance(400_000) {
            self.scenarios.push("restore while the others run");
            self.schedule_for_each(at, &group, action);
            return;
        }
        self.stop_all(at);
        self.actions.extend(group.iter().map(|node| (at, action(*node))));
        if !rest.is_empty() && self.rng.chance(700_000) {
            self.scenarios.push("restore beside empty members");
            self.actions.extend(rest.iter().map(|node| (at, ScheduledAction::Wipe(*node))));
        }
        let all = self.shuffled_nodes();
        self.schedule_for_each(at + 100 * MS, &all, ScheduledAction::Start);
    }

    fn roll_back(&mut self, at: u64) {
        let (group, _) = self.pick_group([
            "one machine rolled back",
            "some machines rolled back",
            "all machines rolled back",
        ]);
        let earliest_at = self.rng.between(SECOND, at);
        for node in &group {
            let imaged_at =
                if self.coin_flip() { earliest_at } else { self.rng.between(earliest_at, at) };
            self.actions.push((imaged_at, ScheduledAction::SnapshotDisk(*node)));
        }
        let return_at = at + self.random_delay();
        self.schedule_for_each(return_at, &group, ScheduledAction::RollBack);
    }

    /// A survivor starts with `--force-new-cluster`, and the others are added again. The flag stays
    /// in the survivor's process, and sometimes in its configuration.
    fn force_new_cluster(&mut self, mut at: u64) {
        self.scenarios.push("forced new cluster");
        let nodes = self.shuffled_nodes();
        let survivor = nodes[0];
        self.stop_all(at);
        self.actions.extend([
            (at, ScheduledAction::SetForceNewCluster { node: survivor, is_set: true }),
            (at, ScheduledAction::Start(survivor)),
        ]);
        if self.coin_flip() {
            self.actions.push((
                at + SECOND / 2,
                ScheduledAction::SetForceNewCluster { node: survivor, is_set: false },
            ));
        } else {
            self.scenarios.push("flag left in the configuration");
        }
        for node in &nodes[1..] {
            at += SECOND;
            if !self.rng.chance(100_000) {
                self.actions.push((at, ScheduledAction::Wipe(*node)));
            }
            self.add(at, *node, false);
        }
        at += SECOND + self.random_delay();
        let actions = [
            ScheduledAction::CorruptValue(survivor),
            ScheduledAction::CorruptPage(survivor),
            ScheduledAction::Crash(survivor),
        ];
        self.actions.push((at, *self.rng.pick(&actions)));
    }

    fn add(&mut self, at: u64, node: usize, is_learner: bool) {
        let start = at + self.rng.below(SECOND / 2);
        let actions = [
            (at, ScheduledAction::SetStateExisting(node)),
            (at, ScheduledAction::Add { node, is_learner }),
        ];
        self.actions.extend(actions.into_iter().chain([(start, ScheduledAction::Start(node))]));
        if is_learner && self.rng.chance(700_000) {
            let ready = start + SECOND + self.random_delay();
            self.actions.push((ready, ScheduledAction::Promote(node)));
        }
    }

    fn change_members(&mut self, at: u64) {
        let is_learner = self.coin_flip();
        if self.rng.chance(400_000) {
            self.scenarios.push("member added");
            return self.add(at, self.initial_members, is_learner);
        }
        self.scenarios.push("member removed");
        let node = self.node();
        self.actions.push((at, ScheduledAction::Remove(node)));
        if self.coin_flip() {
            let re_add_at = at + SECOND + self.random_delay();
            if self.rng.chance(700_000) {
                self.actions.push((re_add_at, ScheduledAction::Wipe(node)));
            }
            self.add(re_add_at, node, is_learner);
        }
    }

    fn corruption(&mut self, mut at: u64) {
        let nodes = self.shuffled_nodes();
        if self.rng.chance(400_000) {
            self.scenarios.push("corruption while a member is down");
            self.stop_for_a_while(at, nodes[1]);
        }
        for _ in 0..*self.rng.pick(&[1, 1, 1, 2]) {
            at += self.random_delay();
            let node = *self.rng.pick(&[nodes[0], nodes[0], nodes[0], nodes[2]]);
            let actions = [
                ScheduledAction::CorruptValue(node),
                ScheduledAction::CorruptPage(node),
                ScheduledAction::Wipe(node),
            ];
            self.actions.push((at, *self.rng.pick(&actions)));
        }
    }

    fn add_hardware_faults(&mut self, end: u64) {
        for _ in 0..self.rng.below(4) {
            let at = self.rng.between(SECOND, end);
            let node = self.node();
            if self.coin_flip() {
                self.actions.push((at, ScheduledAction::Crash(node)));
            } else {
                let until = at + self.random_delay();
                self.actions.extend([
                    (at, ScheduledAction::Isolate(node)),
                    (until, ScheduledAction::Reconnect),
                ]);
            }
        }
    }

    /// Some clusters are idle for seconds, so that a member with other data can stay ahead of them.
    fn clients(&mut self, end: u64) {
        let max_duration = *self.rng.pick(&[300 * MS, 600 * MS, 3 * SECOND]);
        let compacts = self.rng.chance(300_000);
        let mut at = SECOND;
        while at < end {
            let node = self.node();
            let is_compaction = compacts && self.rng.chance(100_000);
            self.actions.push((
                at,
                if is_compaction {
                    ScheduledAction::Compact(node)
                } else {
                    ScheduledAction::Write(node)
                },
            ));
            at += self.rng.between(MS, if at < FIRST_SCENARIO { 200 * MS } else { max_duration });
        }
    }
}
