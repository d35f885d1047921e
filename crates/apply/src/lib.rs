//! The one place where a committed entry changes state.
//!
//! An [`Applier`] takes [`Input`]s and returns [`Output`]s. It does not depend on raft's roles, on sockets or on a
//! clock: the time is an argument, and ids travel in the entry. In the server the apply thread owns it; the simulator
//! calls it directly.
//!
//! ```text
//! committed entries --Input--> Applier --Output--> replies, events, proposals, a batch to commit
//! ```
//!
//! The effect of an entry depends only on the state and on the entry: the proposer has chosen ids and times. Failures of a
//! request are part of the answer (an [`api::Error`]), and an entry that cannot be read is skipped. Only damaged state or a
//! failed disk stops the process.

mod applier;
mod commit;
mod compactor;
mod defrag_slots;
mod defragment;
mod deletion;
mod entries;
mod execute;
mod intake;
mod kv;
mod lease_requests;
pub mod legacy;
mod message;
mod permissions;
pub mod precautions;
pub mod quota;
mod response;
mod scans;
mod space;
mod stats;
mod tables;
mod txn;

pub use applier::{Applier, LearnerSpace, Options, RestoreError, Settings};
pub use compactor::AutoCompaction;
pub use defrag_slots::{DefragNeed, DefragSlots, DefragState, SlotAnswer, SlotReport, SlotStep};
pub use entries::Observer;
pub use execute::op_name;
pub use intake::Intake;
pub use lease_requests::{LeaseChange, LeaseRequests, LeasesDue};
pub use message::{
    Alarm, Answer, Command, Compacted, DeleteOutcome, Input, LeaseTtl, OpOutcome, Outcome, Output,
    PutOutcome, RangeOutcome, Reply, SideEffect, Skipped, SnapshotView, TxnOutcome,
};
pub use permissions::check_lease;
pub use response::{delete_response, put_response, response_size, txn_response};
pub use scans::UnfinishedReply;
pub use space::{
    AlarmWait, DefragRatio, DiskLevel, DiskSpace, Room, SpaceEvent, is_alarm_due, is_refused_early,
};
pub use stats::{OPS, Stats};
pub use tables::TablesHash;
pub use txn::{evaluate_read_only, is_read_only, is_serializable, is_short};
