//! Sequences of restores and forced starts, with crashes, missed members, wrong clocks and members
//! that behave as etcd.
//!
//! Each incident replaces the cluster, so these runs have a [network](network) of their own, which
//! routes by machine and compares cluster IDs. The [operator](operator) causes the incidents, and
//! follows the members' advice.

mod machine;
mod network;
mod operator;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster::Cluster;

use self::machine::Machine;
use self::network::Packet;
use crate::crash::workload::{self, WORKLOADS};
use crate::process::Settings;
use crate::rng::Rng;
use crate::run::{Options, Report};
use crate::trace::Trace;
use crate::world::{bootstrap_cluster, name_of};

/// The events that must occur at least once across many runs.
pub(crate) const EVENTS: [&str; 12] = [
    RESTORED_TOGETHER,
    RESTORED_ALONE,
    RESTORED_BESIDE_MAJORITY,
    FORCED,
    MISSED,
    BESIDE_ETCD,
    WRONG_CLOCK,
    JOINED_LATE,
    INTERRUPTED,
    RESTORED_ON_ADVICE,
    REPLACED_ON_ADVICE,
    CHECKED_REVISION,
];
const RESTORED_TOGETHER: &str = "restore of several members";
const RESTORED_ALONE: &str = "restore as a cluster of one";
const RESTORED_BESIDE_MAJORITY: &str = "restore of one member beside a majority";
const FORCED: &str = "forced start";
const MISSED: &str = "member missed by a restore";
const BESIDE_ETCD: &str = "restore beside etcd";
const WRONG_CLOCK: &str = "wrong clock";
const JOINED_LATE: &str = "restored member joined late";
const INTERRUPTED: &str = "disk failed while a restore was completed";
const RESTORED_ON_ADVICE: &str = "member restored on advice";
const REPLACED_ON_ADVICE: &str = "member replaced on advice";
const CHECKED_REVISION: &str = "revision compared with all earlier ones";
const IN_DOUBT: &str = "restore abandoned after a warning of an earlier one";

/// The Unix time at which a run begins, in 2027.
const START_TIME: Duration = Duration::from_secs(1_800_000_000);

/// A violation, which ends the run.
type Checked<T = ()> = Result<T, String>;

/// The machines, and what clients have seen of them.
#[derive(Debug)]
struct Site {
    rng: Rng,
    now: Duration,
    settings: Settings,
    /// The cluster that the flags describe.
    initial: Cluster,
    machines: Vec<Machine>,
    /// The machine of each member ID that was ever used.
    addresses: BTreeMap<u64, usize>,
    /// The packets in flight by their time of arrival, and then in order.
    packets: BTreeMap<(Duration, u64), Packet>,
    latency: Duration,
    /// The pairs of machines in which the first cannot reach the second.
    cuts: BTreeSet<(usize, usize)>,
    /// The source of unique numbers.
    counter: u64,
    /// The highest revision that a client has seen.
    highest_seen: i64,
    /// The IDs under which any member has run.
    cluster_ids: BTreeSet<u64>,
    lineage: Lineage,
    trace: Trace,
    report: Report,
}

/// The cluster that the operator means, since the last restore or forced start.
#[derive(Debug, Default)]
struct Lineage {
    /// The machines that belong to it. Clients use no others.
    machines: BTreeSet<usize>,
    /// Every write must get a higher revision.
    floor: i64,
    /// The revisions of the acknowledged writes, by their keys.
    writes: BTreeMap<u64, i64>,
    /// The IDs under which members have run before it began.
    earlier_cluster_ids: BTreeSet<u64>,
    /// Whether a member has taken one of those IDs, and has warned of that.
    has_warned: bool,
    /// Whether a missed member may know an earlier restore, but not that the others ran in it. The
    /// restored members then have no evidence, and only warn.
    has_ignorant_member: bool,
    /// Whether a member has been forced, which changes its revision under the same cluster ID.
    is_forced: bool,
}

impl Lineage {
    fn is_in_doubt(&self) -> bool {
        self.has_warned && self.has_ignorant_member
    }
}

/// Runs a seed.
pub(crate) fn run(seed: u64, options: &Options) -> Report {
    let mut site = Site::new(seed, options);
    let result = site.run_incidents();
    let Site { report, trace, now, .. } = site;
    Report {
        seed,
        violations: Vec::from_iter(result.err()),
        trace: trace.hash(),
        steps: trace.steps(),
        time: now.as_nanos() as u64,
        log_lines: trace.log_lines(),
        ..report
    }
}

impl Site {
    fn new(seed: u64, options: &Options) -> Self {
        let mut rng = Rng::new(seed);
        let size = *rng.pick(&[3, 3, 3, 3, 4, 5]);
        let settings = Settings {
            checks_identity: true,
            pre_vote: rng.chance(800_000),
            segment_bytes: 8 << 10,
            ..workload::settings(&WORKLOADS[0], &mut rng)
        };
        let initial = cluster_of(0..size);
        let id_of = |index| initial.member_by_name(&name_of(index)).expect("a founder").id;
        Self {
            machines: (0..size).map(|index| Machine::founder(index, &initial)).collect(),
            addresses: (0..size).map(|index| (id_of(index), index)).collect(),
            latency: Duration::from_millis(*rng.pick(&[1, 30, 200])),
            lineage: Lineage { machines: (0..size).collect(), ..Lineage::default() },
            trace: Trace::new(options.keeps_log),
            rng,
            now: Duration::ZERO,
            settings,
            initial,
            packets: BTreeMap::new(),
            cuts: BTreeSet::new(),
            counter: 0,
            highest_seen: 0,
            cluster_ids: BTreeSet::new(),
            report: Report::default(),
        }
    }

    fn next_number(&mut self) -> u64 {
        self.counter += 1;
        self.counter
    }

    fn count(&mut self, event: &'static str) {
        self.report.counts.add(event);
        self.log(|| event.to_owned());
    }

    fn log(&mut self, line: impl FnOnce() -> String) {
        self.trace.log(self.now.as_nanos() as u64, line);
    }

    /// Checks the revision that a client has got for a write.
    fn record_write(&mut self, key: u64, revision: i64) -> Checked {
        self.report.completed += 1;
        self.trace.add(self.now.as_nanos() as u64, &[key, revision.cast_unsigned()]);
        self.highest_seen = self.highest_seen.max(revision);
        let Lineage { floor, ref writes, .. } = self.lineage;
        let is_reused = revision <= floor || writes.values().any(|used| *used == revision);
        if is_reused && !self.lineage.is_in_doubt() {
            return Err(format!("revision {revision} gets a second meaning; {floor} was reached"));
        }
        self.lineage.writes.insert(key, revision);
        Ok(())
    }
}

/// The cluster whose flags name these machines.
fn cluster_of(machines: impl IntoIterator<Item = usize>) -> Cluster {
    bootstrap_cluster(machines.into_iter().map(name_of), "restores")
}
