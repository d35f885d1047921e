//! Crash-test workloads: what a member does before its power fails.

use std::time::Duration;

use crate::process::Settings;
use crate::rng::Rng;

/// A step of a workload. Requests are only sent; [`WorkloadStep::Wait`] waits for their responses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WorkloadStep {
    /// This many puts, some of them concurrent.
    Puts(u64),
    /// Puts of values that span many sectors.
    LargePuts(u64),
    /// Deletions of keys that were put.
    Deletes(u64),
    /// Transactions that change two keys.
    Txns(u64),
    /// Grants this many leases with a key each, and revokes every other one.
    Leases(u64),
    /// This many changes of users, roles and permissions, beginning with those that authentication
    /// needs.
    ChangeRbac(u64),
    /// Compacts at one of the latest revisions.
    Compact,
    /// Defragments the database.
    Defragment,
    /// Waits until all requests have completed.
    Wait,
    /// Lets this many milliseconds pass.
    Pass(u64),
    /// Removes old WAL segments and snapshots.
    Purge,
    /// Kills the process and starts it again.
    Kill,
    /// Stops the process cleanly and starts it again.
    Stop,
    /// Lets the power fail, with some of the unsynced data kept, and starts the member again.
    Power,
    /// Adds a learner that never starts.
    AddLearner,
    /// Removes that learner.
    RemoveLearner,
    /// Gives the member another URL.
    Update,
    /// Cuts the member off from the leader.
    Detach,
    /// Connects the member with the leader again.
    Attach,
    /// Restarts the leader, which must be elected again.
    Elect,
}

/// The role of the member whose power fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// The only member.
    SingleMember,
    /// One of two voters, which never leads.
    Follower,
    /// A learner that joins.
    Learner,
    /// One of three voters. After the power failure it starts with `--force-new-cluster`.
    Survivor,
}

/// A workload with a name.
#[derive(Clone, Copy, Debug)]
pub struct Workload {
    /// Its name.
    pub name: &'static str,
    /// The role of the member whose disk is examined.
    pub target: Target,
    /// Entries between snapshots; `None` to draw the number.
    pub snapshot_count: Option<u64>,
    /// The size of WAL segments in bytes; `None` to draw it.
    pub segment_bytes: Option<u64>,
    /// The steps that follow the first start.
    pub steps: &'static [WorkloadStep],
}

use WorkloadStep as S;

const fn single_member(name: &'static str, steps: &'static [WorkloadStep]) -> Workload {
    Workload {
        name,
        target: Target::SingleMember,
        snapshot_count: None,
        segment_bytes: None,
        steps,
    }
}

/// All workloads.
#[rustfmt::skip]
pub const WORKLOADS: &[Workload] = &[
    single_member("first-start", &[S::Puts(2), S::Wait]),
    single_member("puts", &[S::Puts(12), S::Pass(200), S::Deletes(4), S::Puts(8), S::Wait]),
    single_member("txns-and-leases", &[S::Puts(3), S::Txns(6), S::Leases(6), S::Pass(150), S::Txns(3), S::Wait]),
    single_member("compactions", &[S::Puts(8), S::Compact, S::Deletes(3), S::Puts(5), S::Compact, S::Wait, S::Pass(100)]),
    single_member("defragmentations", &[
        S::Puts(6), S::Defragment, S::Deletes(3), S::Compact, S::Puts(3), S::Defragment, S::Wait, S::Pass(100),
    ]),
    Workload { snapshot_count: Some(4), ..single_member("snapshots", &[
        S::Puts(12), S::Wait, S::Purge, S::Puts(10), S::Wait, S::Purge, S::Puts(5), S::Wait, S::Purge,
    ]) },
    Workload { segment_bytes: Some(1 << 10), snapshot_count: Some(10), ..single_member("segments", &[
        S::LargePuts(3), S::Puts(8), S::Purge, S::LargePuts(3), S::Wait, S::Purge,
    ]) },
    single_member("users", &[S::Puts(2), S::ChangeRbac(8), S::Puts(2), S::Power, S::ChangeRbac(6), S::Leases(2), S::Puts(2), S::Wait]),
    single_member("kills", &[S::Puts(5), S::Kill, S::Puts(5), S::Kill, S::Puts(3), S::Wait, S::Kill]),
    single_member("power-failures", &[
        S::Puts(5), S::Power, S::LargePuts(2), S::Power, S::Puts(3), S::Compact, S::Power, S::Puts(2), S::Wait,
    ]),
    single_member("members", &[
        S::Puts(2), S::AddLearner, S::Puts(2), S::Update, S::Kill, S::RemoveLearner, S::Puts(2), S::Wait,
    ]),
    Workload { target: Target::Follower, ..single_member("follower", &[
        S::Puts(6), S::Elect, S::Puts(4), S::Kill, S::Puts(3), S::Elect, S::Puts(3), S::Wait, S::Pass(100),
    ]) },
    Workload { target: Target::Learner, snapshot_count: Some(10_000), ..single_member("catches-up-with-changes", &[
        S::Attach, S::Puts(2), S::Wait, S::Detach, S::Update, S::Update, S::LargePuts(1), S::Update, S::LargePuts(1),
        S::Wait, S::Attach, S::Wait, S::Pass(100),
    ]) },
    Workload { target: Target::Learner, snapshot_count: Some(4), ..single_member("joins-by-snapshot", &[
        S::Puts(12), S::Wait, S::Attach, S::Puts(4), S::Wait, S::Pass(300),
    ]) },
    Workload { target: Target::Learner, snapshot_count: Some(4), ..single_member("snapshots-of-the-leader", &[
        S::Attach, S::Puts(4), S::Wait, S::Detach, S::Puts(10), S::Compact, S::Wait, S::Attach, S::Puts(2),
        S::Wait, S::Pass(200), S::Detach, S::Puts(10), S::Wait, S::Attach, S::Puts(3), S::Wait, S::Pass(200),
        S::Purge,
    ]) },
    Workload { target: Target::Survivor, snapshot_count: Some(4), ..single_member("forced-after-snapshot", &[
        S::Attach, S::Puts(2), S::Wait, S::Detach, S::Puts(12), S::Wait, S::Attach, S::Puts(2), S::Wait, S::Pass(200),
    ]) },
    single_member("stops", &[
        S::Puts(5), S::Leases(4), S::Stop, S::Deletes(2), S::LargePuts(2), S::Compact, S::Stop, S::Puts(3),
        S::Wait, S::Pass(100), S::Stop, S::Power, S::Puts(2), S::Defragment, S::Stop, S::Puts(2), S::Wait,
    ]),
];

/// The settings of the members in a workload. What the workload does not set is drawn.
#[must_use]
pub fn settings(workload: &Workload, rng: &mut Rng) -> Settings {
    Settings {
        election_ticks: 10,
        tick: Duration::from_millis(100),
        pre_vote: true,
        pinned_version: None,
        space: None,
        learner_space: apply::LearnerSpace::RaisesAlarm,
        checks_identity: false,
        max_learners: 1,
        has_priorities: false,
        hands_over_when_slow: false,
        snapshot_count: workload.snapshot_count.unwrap_or(*rng.pick(&[7, 10_000])),
        catchup_entries: *rng.pick(&[0, 2]),
        cache_bytes: 0,
        log_bytes: None,
        inflight_messages: replica::INFLIGHT_MESSAGES_MAX,
        segment_bytes: workload.segment_bytes.unwrap_or(*rng.pick(&[1 << 10, 2 << 10, 8 << 10])),
        alloc_bytes: 64 << 10,
        batch_interval: Duration::from_millis(*rng.pick(&[5, 100])),
        batch_limit: *rng.pick(&[1, 4, 10_000]),
        compaction_batch_limit: *rng.pick(&[1, 4, 1000]),
        keep_files: rng.between(1, 3) as usize,
        lease_checkpoint: false,
        watch_outstanding: 128,
        quota: None,
        deletion_step_keys: Some(std::num::NonZeroUsize::MIN),
    }
}
