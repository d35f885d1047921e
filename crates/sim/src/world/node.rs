//! A machine of the simulated world.

use std::collections::VecDeque;

use platform::MemDisk;

use crate::audits::Audits;
use crate::backups::Backup;
use crate::healing::HealingState;
use crate::operator_errors::Deployment;
use crate::process::{Identity, Output, Process, STAGES, Stage};
use crate::relay::LeaseForwarding;
use crate::standby::StandbyState;
use crate::write_path::WritePath;

/// The time that an apply stage spends on entries. It passes before they take effect.
#[derive(Debug, Default)]
pub struct ApplyDelay {
    /// How much longer the next entry takes.
    pub extra_delay: u64,
    /// The stage does nothing else until this time.
    pub(super) until: u64,
    /// What it has finished by then.
    pub(super) work: Option<Work>,
    /// The time that it will have spent by then since the start of the process.
    pub(super) total: u64,
}

impl ApplyDelay {
    /// The time that the stage has spent on entries until `now`.
    #[must_use]
    pub fn spent(&self, now: u64) -> u64 {
        self.total - self.until.saturating_sub(now)
    }
}

/// The inputs that a stage handles in one run.
#[derive(Clone, Copy, Debug)]
pub(super) struct Work {
    pub(super) inputs: usize,
    /// The time that applying each of their entries takes, in nanoseconds.
    pub(super) time_per_entry: u64,
}

/// The simulation time and a node's local time at the same instant, in nanoseconds.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ClockOrigin {
    pub(super) world_time: u64,
    pub(super) local_time: u64,
}

/// A simulated machine, on which one member runs.
#[derive(Debug, Default)]
pub struct Node {
    /// The member that runs here.
    pub identity: Identity,
    /// Its disk.
    pub disk: MemDisk,
    /// The process, if it runs.
    pub process: Option<Box<Process>>,
    /// The client writes that the process has accepted.
    pub write_path: WritePath,
    /// The keep-alives that its process relays.
    pub lease_forwarding: LeaseForwarding,
    /// The time that its apply stage spends on entries.
    pub apply_delay: ApplyDelay,
    /// The incarnation of the process, which changes at each start and exit. Actions for an earlier
    /// incarnation are ignored.
    pub incarnation: u64,
    /// The process is suspended until this time.
    pub paused_until: u64,
    /// The process runs only a tenth of the time until then.
    pub starved_until: u64,
    /// The stage that is suspended, and until when.
    pub stalled_stage: Option<(Stage, u64)>,
    /// Whether the power fails at the next error of its disk.
    pub loses_power_on_disk_error: bool,
    /// Whether the process is killed at the next error of its disk.
    pub is_killed_on_disk_error: bool,
    /// Whether the power fails during its next write of a membership change or a snapshot.
    pub(crate) is_tear_due: bool,
    /// The speed of its clock; a million is exact.
    pub clock_rate_ppm: u64,
    /// When that was last changed, and what the clock said then.
    pub(super) clock_origin: ClockOrigin,
    /// The factor by which a slow disk delays its stages.
    pub disk_slowdown: u64,
    /// How many inputs the disk stage had when it was scheduled. In the high-latency phase,
    /// later ones wait for the next fsync.
    pub(super) inputs_in_fsync: usize,
    /// Whether its member was removed or given up, and does not start again.
    pub is_restart_disabled: bool,
    /// Whether its disk was corrupted and the member has not started since.
    pub is_corrupted: bool,
    /// Whether its disk was emptied, and it starts with its usual flags until it refuses to.
    pub is_emptied: bool,
    /// Whether a bit has ever flipped on its disk. A `.snap` file stays corrupted after a start.
    pub has_flipped_bit: bool,
    /// The audits of its process.
    pub(crate) audits: Option<Audits>,
    /// Its self-healing, in runs that have it.
    pub healing: HealingState,
    /// Its flags and volumes, in runs with operator errors.
    pub deployment: Deployment,
    /// Its additional state in runs with standbys.
    pub(crate) standby: StandbyState,
    /// The settings about space with which its process starts.
    pub(crate) space: Option<apply::Settings>,
    /// Whether its disk shows no free space, but still takes writes.
    pub(crate) reports_disk_full: bool,
    /// Whether it simulates an etcd member, and so has none of our features.
    pub(crate) simulates_etcd: bool,
    /// The backup that is being saved from its process.
    pub(crate) backup: Option<Backup>,
    /// The node whose name and URL its process has copied. That URL does not lead here.
    pub clone_of: Option<usize>,
    /// Whether each stage is scheduled to run.
    pub(super) is_stage_scheduled: [bool; STAGES.len()],
    /// The outputs in flight to its RPC layer.
    pub outputs: VecDeque<Output>,
    /// How many starts have failed in a row.
    pub(super) failed_boots: u64,
    /// How many disk operations had failed when the process started. If others have failed since,
    /// they may be why it exits, even much later: a failed defragmentation is reported to the
    /// client, and is fatal only at the next commit.
    pub(super) disk_failures_at_start: u64,
}

impl Node {
    /// A node with an empty disk, on which nothing runs yet.
    #[must_use]
    pub fn new(identity: Identity) -> Self {
        Self { identity, clock_rate_ppm: 1_000_000, disk_slowdown: 1, ..Self::default() }
    }

    /// The ID of the member that runs here, or has last run.
    #[must_use]
    pub fn id(&self) -> u64 {
        self.identity.metadata.node_id
    }
}
