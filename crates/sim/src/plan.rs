//! The plan of a run. All of it is drawn from the seed, so that runs differ as much as they can.

use std::num::NonZeroUsize;
use std::time::Duration;

use cluster::Version;
use replica::admission::WINDOW;

use crate::bottlenecks::Scenario;
use crate::fault_pairs::Pair;
use crate::features::{Feature, Features};
use crate::membership::Change;
use crate::nemesis::{Fault, KINDS};
use crate::operator_errors::Schedule;
use crate::process::Settings;
use crate::rng::Rng;

/// Nanoseconds in a millisecond.
pub const MS: u64 = 1_000_000;
/// Nanoseconds in a second.
pub const SECOND: u64 = 1000 * MS;

/// How often each kind of fault is injected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FaultWeights {
    /// The weight of each of [`crate::nemesis::KINDS`]; 0 for never.
    pub kinds: Vec<u64>,
    /// The mean time between two faults, in nanoseconds.
    pub interval: u64,
}

/// Faults that are often drawn together: membership changes, members that lag, data that is not yet
/// on disk, changes of the leader, short-lived processes. An empty group favours none.
const FAULT_GROUPS: [&[Fault]; 8] = [
    &[],
    &[],
    &[],
    &[
        Fault::Members(Change::AddLearner),
        Fault::Members(Change::Promote),
        Fault::Members(Change::Update),
        Fault::Members(Change::AddVoter),
        Fault::Members(Change::Remove),
        Fault::Stall,
        Fault::Isolate,
    ],
    &[Fault::Isolate, Fault::Stall, Fault::CrashDuringIo, Fault::KillDuringIo, Fault::Defragment],
    &[Fault::Crash, Fault::KillDuringIo, Fault::FailSync, Fault::Slow, Fault::Transfer],
    &[Fault::Pause, Fault::IsolateLeader, Fault::Clog, Fault::Replay, Fault::Kill],
    &[Fault::CrashLoop, Fault::SlowLink, Fault::FlakyNetwork, Fault::Stop],
];

/// How messages travel between members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NetworkConfig {
    /// Messages lost, in parts per million.
    pub loss: u64,
    /// Messages that arrive twice, in parts per million.
    pub duplication: u64,
    /// The shortest delay, in nanoseconds.
    pub min_delay: u64,
    /// The longest delay, in nanoseconds.
    pub max_delay: u64,
    /// Messages that take a hundred times as long, in parts per million.
    pub straggler_rate: u64,
    /// Whether messages between two members keep their order.
    pub ordered: bool,
    /// How many messages may be in flight from one member to another.
    pub queue: usize,
    /// Nanoseconds to transfer a byte of a database.
    pub snapshot_nanos_per_byte: u64,
    /// Messages that are kept and may arrive once more much later, in parts per million.
    pub recorded: u64,
}

/// The links and the disks in the last phase of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Latency {
    /// The RTT between any two members, in nanoseconds.
    pub round_trip: u64,
    /// The fsync latency of all disks, in nanoseconds.
    pub sync: u64,
    /// Whether the leader accepts batched lease requests. An etcd leader does not.
    pub accepts_batches: bool,
}

impl Latency {
    /// Draws high-latency links, slow disks, or both.
    fn draw(rng: &mut Rng) -> Self {
        let longest_trip = *rng.pick(&[100 * MS, 400 * MS, 1200 * MS]);
        let longest_sync = *rng.pick(&[50 * MS, 200 * MS, SECOND]);
        let both = Self {
            round_trip: rng.between(20 * MS, longest_trip),
            sync: rng.between(20 * MS, longest_sync),
            accepts_batches: rng.chance(500_000),
        };
        *rng.pick(&[both, Self { sync: 0, ..both }, Self { round_trip: MS, ..both }])
    }
}

/// The position of a read of one key in [`Plan::request_weights`].
const READ: usize = 1;

/// So many keys that a range over all of them becomes long, and is read after its transaction is
/// applied.
const LONG_RANGE_KEYS: u64 = 200;

/// The plan of a run.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The number of initial members.
    pub members: usize,
    /// The number of members at the standby site.
    pub standbys: usize,
    /// How many clients.
    pub clients: usize,
    /// How many watchers.
    pub watchers: usize,
    /// How many keys.
    pub keys: u64,
    /// The mean pause of a client between two requests, in nanoseconds.
    pub think_time: u64,
    /// How long faults go on, in nanoseconds.
    pub fault_phase_duration: u64,
    /// Which kinds of faults occur, and how often.
    pub weights: FaultWeights,
    /// How long clients go on after all members serve again, in nanoseconds.
    pub workload_phase_duration: u64,
    /// The length of the final idle period, in nanoseconds.
    pub idle_phase_duration: u64,
    /// The network.
    pub net: NetworkConfig,
    /// Now and then the delay of a stage is multiplied by this.
    pub stage_delay_factor: u64,
    /// How far clocks run fast or slow at most, in parts per million.
    pub max_clock_drift: u64,
    /// The maximum random padding in a value, in bytes.
    pub value_bytes: u64,
    /// Values that may have a hundred times as much padding, in parts per million.
    pub large_value_rate: u64,
    /// The size of a member's admission window for writes.
    pub admission_window: u64,
    /// The maximum time that applying an entry takes while faults go on, in nanoseconds.
    pub apply_time: u64,
    /// The weights of the kinds of requests, in the order of `Clients::draw`.
    pub request_weights: Vec<u64>,
    /// Whether there are users, roles and permissions, which change all the time.
    pub has_users: bool,
    /// The optional features.
    pub features: Features,
    /// In a run with operator errors: all faults and requests.
    pub schedule: Option<Schedule>,
    /// The members' options.
    pub settings: Settings,
    /// If set, the run ends with request bursts under these latencies.
    pub latency: Option<Latency>,
    /// If set, one member's links lose all larger messages during the other faults.
    pub black_hole_mtu: Option<usize>,
    /// If set, this scenario takes the place of the faults.
    pub bottleneck_scenario: Option<Scenario>,
    /// If set, these two faults take the place of the others.
    pub fault_pair: Option<Pair>,
    /// The scenario of torn writes that replaces the random faults, if any.
    pub tear_scenario: Option<crate::tears::Scenario>,
}

impl Plan {
    /// Draws the plan of a seed with these features. Each adds its faults, and leaves out those
    /// under which its invariants cannot be checked.
    #[must_use]
    pub fn mixed(rng: &mut Rng, features: Features, is_long: bool) -> Self {
        let mut plan = Self::draw(rng);
        plan.set_features(features, rng);
        if !is_long {
            plan.shorten(rng);
        }
        if features.has(Feature::EtcdMember) {
            plan.members = plan.members.max(3);
        }
        if plan.has_tenants() {
            plan.add_tenants(rng);
        }
        if features.has(Feature::SelfHeal) {
            plan.add_healing(rng);
        }
        if features.has(Feature::Standbys) {
            plan.add_standbys(rng);
        }
        plan
    }

    /// Sets the features, and chooses the pinned cluster version without a draw from `rng`.
    pub(crate) fn set_features(&mut self, features: Features, rng: &Rng) {
        self.features = features;
        if features.has(Feature::PinnedVersion) {
            self.settings.pinned_version =
                Some(Version::new(3, *rng.clone().fork().pick(&[5, 6]), 0));
        }
    }

    fn shorten(&mut self, rng: &mut Rng) {
        self.clients = self.clients.min(3);
        self.watchers = self.watchers.min(1);
        self.think_time = *rng.pick(&[50 * MS, 150 * MS]);
        self.fault_phase_duration = rng.between(6, 16) * SECOND;
        self.workload_phase_duration = SECOND;
        self.idle_phase_duration = 0;
        self.latency = None;
        self.value_bytes = self.value_bytes.min(200);
        self.large_value_rate = 0;
        self.settings.log_bytes = None;
        self.weights.interval = *rng.pick(&[500 * MS, SECOND, 3 * SECOND]);
    }

    /// Leaves the members and the alarms to self-healing, or to the operator of the standbys.
    pub(crate) fn disable_operator_faults(&mut self) {
        self.fault_phase_duration = self.fault_phase_duration.min(60 * SECOND);
        self.idle_phase_duration = 0;
        self.latency = None;
        self.settings.quota = None;
        self.settings.log_bytes = None;
        self.set_weight(0, |fault| match fault {
            Fault::Members(change) => change != Change::AddLearner,
            _ => fault == Fault::Disarm || fault == Fault::CorruptDisk,
        });
    }

    pub(crate) fn set_weight(&mut self, new: u64, matches_fault: impl Fn(Fault) -> bool) {
        for ((fault, _), weight) in KINDS.iter().zip(&mut self.weights.kinds) {
            if matches_fault(*fault) {
                *weight = new;
            }
        }
    }

    /// Whether the members heal themselves and promote learners.
    pub(crate) fn heals(&self) -> bool {
        self.features.has(Feature::SelfHeal)
    }

    /// Draws the plan of a long run without features.
    #[must_use]
    pub fn draw(rng: &mut Rng) -> Self {
        // A generator of its own, so that this draw leaves the rest of the seed's plan as it was.
        let mut side_rng = rng.clone().fork().fork();
        let has_users = side_rng.chance(250_000);
        let has_long_ranges = side_rng.chance(80_000);
        let members = *rng.pick(&[1, 3, 3, 3, 3, 5]);
        let is_short = rng.chance(100_000);
        // Many kinds of faults, or a few that then often coincide.
        let skip_chance = *rng.pick(&[400_000, 600_000, 850_000]);
        let mut weights: Vec<u64> = (0..KINDS.len())
            .map(|_| if rng.chance(skip_chance) { 0 } else { rng.between(1, 10) })
            .collect();
        // Prefer faults that find the most bugs in combination.
        let group = *rng.pick(&FAULT_GROUPS);
        for ((fault, _), weight) in KINDS.iter().zip(&mut weights) {
            if group.contains(fault) {
                *weight = rng.between(5, 20);
            }
        }
        let quotas = [None, None, None, None, None, None, Some(200 << 10), Some(1 << 20)];
        let mut quota = *rng.pick(&quotas);
        if has_users && side_rng.chance(300_000) {
            // Running out of space raises alarms, which must not affect permissions.
            quota = Some(200 << 10);
        }
        for ((fault, _), weight) in KINDS.iter().zip(&mut weights) {
            if quota.is_some() && *fault == Fault::Disarm {
                *weight = rng.between(5, 20);
            }
        }
        let compacts_eagerly = group.contains(&Fault::Isolate) || rng.chance(200_000);
        let mut request_weights: Vec<u64> = (0..crate::clients::KINDS)
            .map(|kind| if kind > 1 && rng.chance(300_000) { 0 } else { rng.between(1, 10) })
            .collect();
        if rng.chance(250_000) {
            // In some runs, most requests are reads.
            request_weights[READ] += 50;
        }
        let longest_delay = *rng.pick(&[MS, 5 * MS, 20 * MS, 80 * MS]);
        let draw_rate = |rng: &mut Rng| *rng.pick(&[0, 0, 1_000, 20_000, 100_000]);
        let value_bytes = *rng.pick(&[0, 0, 200, 1_000, 4_000]);
        // Minutes of faults, with so few requests that the run takes no longer than others.
        let is_long = rng.chance(50_000);
        Self {
            members,
            standbys: 0,
            clients: rng.between(1, 10) as usize,
            watchers: rng.below(5) as usize,
            keys: if has_long_ranges { LONG_RANGE_KEYS } else { *rng.pick(&[1, 2, 4, 8, 30]) },
            think_time: if is_long { 200 * MS } else { *rng.pick(&[MS, 5 * MS, 20 * MS]) },
            fault_phase_duration: match (is_short, is_long) {
                (true, _) => 10 * SECOND,
                (false, true) => rng.between(120, 400) * SECOND,
                (false, false) => rng.between(10, 60) * SECOND,
            },
            weights: FaultWeights {
                kinds: weights,
                interval: *rng.pick(&[200 * MS, 500 * MS, SECOND, 3 * SECOND]),
            },
            workload_phase_duration: *rng.pick(&[5, 10, 30]) * SECOND,
            idle_phase_duration: rng.between(600, 1900) * SECOND,
            net: NetworkConfig {
                loss: draw_rate(rng),
                duplication: draw_rate(rng),
                min_delay: rng.between(10_000, 500_000),
                max_delay: longest_delay,
                straggler_rate: draw_rate(rng) / 10,
                ordered: rng.chance(500_000),
                queue: *rng.pick(&[20, 100, 4096, 4096]),
                snapshot_nanos_per_byte: *rng.pick(&[0, 0, 0, 1_000, 20_000, 100_000]),
                recorded: *rng.pick(&[0, 1_000, 20_000]),
            },
            stage_delay_factor: *rng.pick(&[1, 1, 10, 100]),
            max_clock_drift: *rng.pick(&[0, 0, 1_000, 20_000]),
            value_bytes,
            large_value_rate: *rng.pick(&[0, 0, 0, 2_000]),
            admission_window: *side_rng.pick(&[8 << 10, 32 << 10, WINDOW, WINDOW]),
            apply_time: *side_rng.pick(&[0, 0, MS / 10, 5 * MS]),
            request_weights,
            has_users,
            features: Features::default(),
            schedule: None,
            black_hole_mtu: None,
            bottleneck_scenario: None,
            fault_pair: None,
            tear_scenario: None,
            settings: Settings {
                election_ticks: *rng.pick(&[10, 10, 5]),
                tick: Duration::from_millis(*rng.pick(&[100, 100, 50])),
                pre_vote: !rng.chance(150_000),
                checks_identity: true,
                max_learners: 1,
                pinned_version: None,
                space: None,
                learner_space: apply::LearnerSpace::RaisesAlarm,
                snapshot_count: if compacts_eagerly {
                    10
                } else {
                    *rng.pick(&[10, 50, 200, 10_000])
                },
                catchup_entries: if compacts_eagerly { 0 } else { *rng.pick(&[0, 5, 100, 5_000]) },
                log_bytes: if side_rng.below(6) == 5 {
                    Some(*side_rng.pick(&[200, 2_000, 20_000]))
                } else {
                    None
                },
                has_priorities: side_rng.chance(200_000),
                cache_bytes: *side_rng.pick(&[0, 1_000, 30_000, 4 << 20]),
                hands_over_when_slow: true,
                inflight_messages: *rng.pick(&[512, 512, 64, 4]),
                // Otherwise large values would fill thousands of segments.
                segment_bytes: (*rng.pick(&[2 << 10, 16 << 10, 256 << 10])).max(16 * value_bytes),
                alloc_bytes: 64 << 10,
                batch_interval: Duration::from_millis(*rng.pick(&[5, 100, 100, 1000])),
                batch_limit: *rng.pick(&[1, 20, 10_000]),
                compaction_batch_limit: *rng.pick(&[1, 10, 1000]),
                keep_files: rng.between(1, 5) as usize,
                lease_checkpoint: rng.chance(300_000),
                watch_outstanding: *rng.pick(&[2, 10, 1024]),
                quota,
                deletion_step_keys: NonZeroUsize::new(*side_rng.pick(&[0, 1, 1, 2])),
            },
            latency: if side_rng.below(6) == 0 { Some(Latency::draw(&mut side_rng)) } else { None },
        }
    }

    /// Adds the settings that derive from the seed without using the generator, so that a new
    /// one does not change the rest of the plan.
    #[must_use]
    pub(crate) fn for_seed(mut self, seed: u64) -> Self {
        if seed % 10 == 7 {
            self.black_hole_mtu = Some(*Rng::new(seed).pick(&[200, 600, 1400]));
        }
        self
    }

    /// Whether a kind of fault may occur in this run.
    #[must_use]
    pub fn has(&self, fault: Fault) -> bool {
        let mut kinds = KINDS.iter().zip(&self.weights.kinds);
        kinds.any(|((kind, _), weight)| *kind == fault && *weight > 0)
    }

    /// A quiet plan with exact clocks and the default tick, whose requests a scenario sends itself.
    pub(crate) fn scripted(rng: &mut Rng) -> Self {
        let mut plan = Self::quiet(rng);
        plan.clients = 0;
        plan.watchers = 0;
        plan.max_clock_drift = 0;
        plan.settings.tick = Duration::from_millis(100);
        plan.settings.log_bytes = None;
        plan.settings.quota = None;
        plan
    }

    /// A plan in which three members have nothing to do for an hour.
    #[must_use]
    pub fn quiet(rng: &mut Rng) -> Self {
        let mut plan = Self::draw(rng);
        plan.members = 3;
        plan.weights.kinds.fill(0);
        plan.clients = 1;
        plan.watchers = 1;
        plan.fault_phase_duration = SECOND;
        plan.workload_phase_duration = SECOND;
        plan.has_users = false;
        plan.settings.has_priorities = false;
        plan.idle_phase_duration = 3600 * SECOND;
        plan.net = NetworkConfig {
            loss: 0,
            duplication: 0,
            min_delay: 100_000,
            max_delay: MS,
            straggler_rate: 0,
            ordered: true,
            queue: 4096,
            snapshot_nanos_per_byte: 0,
            recorded: 0,
        };
        plan.stage_delay_factor = 1;
        plan.apply_time = 0;
        plan.latency = None;
        plan
    }
}
