//! The schedule of a run with mistakes. It names only nodes and times, so it means the same with
//! and without self-healing.

use crate::plan::{MS, SECOND};
use crate::rng::Rng;

/// The earliest start of a scenario, which leaves time to bootstrap the cluster and to write
/// something.
const FIRST_SCENARIO: u64 = 3 * SECOND;
/// How long clients keep writing after the operator's last action.
const AFTERMATH: u64 = SECOND;

/// An action of the operator, a client or the hardware. An action on a disk restarts the process,
/// unless the operator has stopped it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Act {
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
    Cut(usize),
    /// All partitions end.
    Reconnect,
    /// The volume is missing, so the process sees an empty mount point.
    Unmount(usize),
    /// The volume returns, and covers what was written to the mount point.
    Mount(usize),
    /// The data directory is wiped.
    Wipe(usize),
    /// The flags say `--initial-cluster-state=existing` from now on.
    SayExisting(usize),
    /// The operator takes an image of the machine.
    Image(usize),
    /// The machine is rolled back to its image.
    RollBack(usize),
    /// The operator saves a snapshot under the second number.
    Backup(usize, usize),
    /// The operator replaces the data directory by a restore of that snapshot.
    Restore(usize, usize),
    /// Adds or removes `--force-new-cluster`. A running process keeps its flags.
    Force(usize, bool),
    /// A second process starts with the flags of this node, and with a copy of its data or without.
    Copy(usize, bool),
    /// That process is stopped permanently.
    EndCopy,
    /// The operator removes the member with the URL of this node.
    Remove(usize),
    /// The operator adds a member with the URL of this node, as a learner or as a voter.
    Add(usize, bool),
    /// The operator promotes that learner.
    Promote(usize),
    /// A value is silently corrupted, with a valid checksum, while the process runs.
    DamageValue(usize),
    /// A page with old records is zeroed, while the process runs.
    DamagePage(usize),
}

/// All actions of a run.
#[derive(Clone, Debug)]
pub struct Schedule {
    /// The actions with their times, in order.
    pub acts: Vec<(u64, Act)>,
    /// When the faults end.
    pub end: u64,
    /// The names of the scenarios that the actions come from.
    pub scenarios: Vec<&'static str>,
}

/// Draws the actions of one scenario, starting at the given time.
type Scenario = fn(&mut ScheduleBuilder<'_>, u64);

/// The kinds of scenarios, with their weights.
const SCENARIOS: [(Scenario, u64); 7] = [
    (|author, at| author.late_volumes(at), 3),
    (|author, at| author.copy(at), 1),
    (|author, at| author.restore(at), 2),
    (|author, at| author.roll_back(at), 2),
    (|author, at| author.recovery(at), 1),
    (|author, at| author.change_members(at), 2),
    (|author, at| author.damage(at), 3),
];

impl Schedule {
    /// Draws one to three scenarios, which may overlap, among crashes, partitions and writes.
    pub fn draw(rng: &mut Rng, initial_members: usize) -> Self {
        let mut author =
            ScheduleBuilder { rng, initial_members, acts: Vec::new(), scenarios: Vec::new() };
        let scenarios: Vec<Scenario> = SCENARIOS
            .iter()
            .flat_map(|(scenario, weight)| (0..*weight).map(|_| *scenario))
            .collect();
        let mut at = FIRST_SCENARIO;
        for _ in 0..*author.rng.pick(&[1, 1, 2, 2, 2, 3]) {
            at += author.pause();
            let scenario = *author.rng.pick(&scenarios);
            scenario(&mut author, at);
        }
        let end = author.acts.iter().map(|(at, _)| *at).max().unwrap_or(at) + AFTERMATH;
        author.hardware(end);
        author.clients(end);
        let ScheduleBuilder { mut acts, scenarios, .. } = author;
        acts.retain(|(at, _)| *at < end);
        acts.sort_by_key(|(at, _)| *at);
        Self { acts, end, scenarios }
    }
}

struct ScheduleBuilder<'a> {
    rng: &'a mut Rng,
    initial_members: usize,
    acts: Vec<(u64, Act)>,
    scenarios: Vec<&'static str>,
}

impl ScheduleBuilder<'_> {
    /// A time that is too short for an election, or enough for one, or enough for a replacement.
    fn pause(&mut self) -> u64 {
        let longest = *self.rng.pick(&[300 * MS, 2 * SECOND, 5 * SECOND]);
        self.rng.between(longest / 10, longest)
    }

    fn is_heads(&mut self) -> bool {
        self.rng.chance(500_000)
    }

    fn node(&mut self) -> usize {
        self.rng.below(self.initial_members as u64) as usize
    }

    /// All initial members in a random order.
    fn shuffled(&mut self) -> Vec<usize> {
        let mut left: Vec<usize> = (0..self.initial_members).collect();
        let mut next = || left.swap_remove(self.rng.below(left.len() as u64) as usize);
        (0..self.initial_members).map(|_| next()).collect()
    }

    /// One initial member, a majority or all of them, and the rest. Records which of the three
    /// names fits.
    fn group(&mut self, names: [&'static str; 3]) -> (Vec<usize>, Vec<usize>) {
        let size = self.rng.below(3) as usize;
        self.scenarios.push(names[size]);
        let mut group = self.shuffled();
        let rest = group.split_off([1, self.initial_members / 2 + 1, self.initial_members][size]);
        (group, rest)
    }

    /// Acts on the nodes, all at once or one after the other. Returns the time of the last action.
    fn each(&mut self, mut at: u64, nodes: &[usize], act: impl Fn(usize) -> Act) -> u64 {
        let is_rolling = self.is_heads();
        for (place, node) in nodes.iter().enumerate() {
            if is_rolling && place > 0 {
                at += self.pause();
            }
            self.acts.push((at, act(*node)));
        }
        at
    }

    fn stop_all(&mut self, at: u64) {
        self.acts.extend((0..self.initial_members).map(|node| (at, Act::Stop(node))));
    }

    fn stop_for_a_while(&mut self, at: u64, node: usize) {
        let until = at + self.rng.between(2 * SECOND, 8 * SECOND);
        self.acts.extend([(at, Act::Stop(node)), (until, Act::Start(node))]);
    }

    fn late_volumes(&mut self, at: u64) {
        let (group, _) = self.group(["one volume late", "some volumes late", "all volumes late"]);
        if self.rng.chance(200_000) {
            self.acts.extend(group.iter().map(|node| (at, Act::SayExisting(*node))));
        }
        let back = self.each(at, &group, Act::Unmount) + SECOND + self.pause();
        self.each(back, &group, Act::Mount);
    }

    fn copy(&mut self, at: u64) {
        let nodes = self.shuffled();
        let has_data = self.rng.chance(300_000);
        self.scenarios.push(if has_data { "copied directory" } else { "copied configuration" });
        if self.is_heads() {
            let down = nodes[self.rng.below(2) as usize];
            self.stop_for_a_while(at, down);
        }
        let begin = at + self.pause();
        let end = begin + SECOND + self.pause();
        self.acts.extend([(begin, Act::Copy(nodes[0], has_data)), (end, Act::EndCopy)]);
    }

    fn restore(&mut self, at: u64) {
        let (group, rest) =
            self.group(["one member restored", "some members restored", "all members restored"]);
        let older = self.acts.len();
        let newer = self.acts.len() + 1;
        let early = self.rng.between(2 * SECOND, at);
        let source = self.node();
        self.acts.extend([(early, Act::Backup(source, older)), (at, Act::Backup(source, newer))]);
        let is_mixed = self.rng.chance(250_000);
        let usual = *self.rng.pick(&[older, newer]);
        let act =
            |node| Act::Restore(node, if is_mixed { [older, newer][node % 2] } else { usual });
        if self.rng.chance(400_000) {
            self.scenarios.push("restore while the others run");
            self.each(at, &group, act);
            return;
        }
        self.stop_all(at);
        self.acts.extend(group.iter().map(|node| (at, act(*node))));
        if !rest.is_empty() && self.rng.chance(700_000) {
            self.scenarios.push("restore beside empty members");
            self.acts.extend(rest.iter().map(|node| (at, Act::Wipe(*node))));
        }
        let all = self.shuffled();
        self.each(at + 100 * MS, &all, Act::Start);
    }

    fn roll_back(&mut self, at: u64) {
        let (group, _) = self.group([
            "one machine rolled back",
            "some machines rolled back",
            "all machines rolled back",
        ]);
        let early = self.rng.between(SECOND, at);
        for node in &group {
            let taken = if self.is_heads() { early } else { self.rng.between(early, at) };
            self.acts.push((taken, Act::Image(*node)));
        }
        let back = at + self.pause();
        self.each(back, &group, Act::RollBack);
    }

    /// A survivor starts with `--force-new-cluster`, and the others are added again. The flag stays
    /// in the survivor's process, and sometimes in its configuration.
    fn recovery(&mut self, mut at: u64) {
        self.scenarios.push("forced new cluster");
        let nodes = self.shuffled();
        let survivor = nodes[0];
        self.stop_all(at);
        self.acts.extend([(at, Act::Force(survivor, true)), (at, Act::Start(survivor))]);
        if self.is_heads() {
            self.acts.push((at + SECOND / 2, Act::Force(survivor, false)));
        } else {
            self.scenarios.push("flag left in the configuration");
        }
        for node in &nodes[1..] {
            at += SECOND;
            if !self.rng.chance(100_000) {
                self.acts.push((at, Act::Wipe(*node)));
            }
            self.add(at, *node, false);
        }
        at += SECOND + self.pause();
        let acts = [Act::DamageValue(survivor), Act::DamagePage(survivor), Act::Crash(survivor)];
        self.acts.push((at, *self.rng.pick(&acts)));
    }

    fn add(&mut self, at: u64, node: usize, is_learner: bool) {
        let start = at + self.rng.below(SECOND / 2);
        let acts = [(at, Act::SayExisting(node)), (at, Act::Add(node, is_learner))];
        self.acts.extend(acts.into_iter().chain([(start, Act::Start(node))]));
        if is_learner && self.rng.chance(700_000) {
            let ready = start + SECOND + self.pause();
            self.acts.push((ready, Act::Promote(node)));
        }
    }

    fn change_members(&mut self, at: u64) {
        let is_learner = self.is_heads();
        if self.rng.chance(400_000) {
            self.scenarios.push("member added");
            return self.add(at, self.initial_members, is_learner);
        }
        self.scenarios.push("member removed");
        let node = self.node();
        self.acts.push((at, Act::Remove(node)));
        if self.is_heads() {
            let again = at + SECOND + self.pause();
            if self.rng.chance(700_000) {
                self.acts.push((again, Act::Wipe(node)));
            }
            self.add(again, node, is_learner);
        }
    }

    fn damage(&mut self, mut at: u64) {
        let nodes = self.shuffled();
        if self.rng.chance(400_000) {
            self.scenarios.push("damage while a member is down");
            self.stop_for_a_while(at, nodes[1]);
        }
        for _ in 0..*self.rng.pick(&[1, 1, 1, 2]) {
            at += self.pause();
            let node = *self.rng.pick(&[nodes[0], nodes[0], nodes[0], nodes[2]]);
            let acts = [Act::DamageValue(node), Act::DamagePage(node), Act::Wipe(node)];
            self.acts.push((at, *self.rng.pick(&acts)));
        }
    }

    fn hardware(&mut self, end: u64) {
        for _ in 0..self.rng.below(4) {
            let at = self.rng.between(SECOND, end);
            let node = self.node();
            if self.is_heads() {
                self.acts.push((at, Act::Crash(node)));
            } else {
                let until = at + self.pause();
                self.acts.extend([(at, Act::Cut(node)), (until, Act::Reconnect)]);
            }
        }
    }

    /// Some clusters are idle for seconds, so that a member with other data can stay ahead of them.
    fn clients(&mut self, end: u64) {
        let longest = *self.rng.pick(&[300 * MS, 600 * MS, 3 * SECOND]);
        let compacts = self.rng.chance(300_000);
        let mut at = SECOND;
        while at < end {
            let node = self.node();
            let is_compaction = compacts && self.rng.chance(100_000);
            self.acts.push((at, if is_compaction { Act::Compact(node) } else { Act::Write(node) }));
            at += self.rng.between(MS, if at < FIRST_SCENARIO { 200 * MS } else { longest });
        }
    }
}
