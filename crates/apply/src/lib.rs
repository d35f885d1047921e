//! The replicated state machine: applies committed Raft entries to keys, leases, RBAC and
//! membership.
//!
//! An [`Applier`] takes [`Input`]s and returns [`Output`]s. It does not depend on Raft roles,
//! sockets or a clock: time is an argument, and IDs are part of the entry. In the server the apply
//! thread owns it; the simulator calls it directly.
//!
//! ```text
//! committed entries --Input--> Applier --Output--> replies, events, proposals, a batch to commit
//! ```
//!
//! Apply is deterministic: an entry's effect depends only on the state and the entry, because the
//! proposer chooses IDs and times. A failed request produces an [`api::Error`] response, and an
//! undecodable entry is skipped. Only corrupted state or a disk failure is fatal.

mod applier;
mod apply_queue;
mod commit;
mod compactor;
pub mod compatibility;
mod deferred_ranges;
mod defrag_slots;
mod defragment;
mod deletion;
mod entries;
mod execute;
mod kv;
mod lease_requests;
pub mod legacy;
mod measure;
mod message;
mod permissions;
pub mod quota;
mod response;
mod space;
mod stats;
mod tables;
mod txn;

pub use applier::{
    Applier, LearnerSpace, Options, RestoreError, Settings, check_database, check_database_with,
};
pub use apply_queue::ApplyQueue;
pub use compactor::AutoCompaction;
pub use deferred_ranges::UnfinishedReply;
pub use defrag_slots::{DefragNeed, DefragSlots, DefragState, SlotAnswer, SlotReport, SlotStep};
pub use entries::Observer;
pub use execute::op_name;
pub use lease_requests::{LeaseChange, LeaseRequests, LeasesDue, may_change_users};
pub use measure::{MeasureError, ReadLimits, is_always_within_limits, measure};
pub use message::{
    Alarm, Answer, Command, Compacted, DeleteOutcome, Input, LeaseTtl, OpOutcome, Outcome, Output,
    PutOutcome, RangeOutcome, Reply, SideEffect, Skipped, SnapshotView, TxnOutcome,
};
pub use permissions::{check_lease, check_write_txn};
pub use response::{delete_response, put_response, response_size, txn_response};
pub use space::{
    AlarmWait, DefragRatio, DiskLevel, DiskSpace, SpaceEvent, SpaceUsage, is_alarm_due,
    is_refused_early,
};
pub use stats::{OPS, Stats};
pub use tables::TablesHash;
pub use txn::{evaluate_read_only, is_read_only, is_serializable, is_short};
