//! A cluster member as a sans-I/O state machine on top of Raft: [`Event`]s go in, [`Effect`]s come
//! out.
//!
//! In the server the consensus task owns the [`Replica`]; the simulator calls it directly. The
//! replica reads no clock, touches no disk and applies no entries: its owner carries out the
//! effects.
//!
//! ```text
//! Event --handle--> RawNode (async storage writes) --flush--> Effect, Effect, ...
//! ```
//!
//! Effects must be carried out in order: one may begin once those before it were submitted.
//! Messages that must wait for a write are among the `responses` of its [`datadir::Persist`].

pub mod admission;
mod apply_progress;
mod backlog;
mod disk_writer;
mod forwarded;
mod held_appends;
pub mod identity;
pub mod lazy;
mod leases;
mod links;
mod log_cache;
mod member_type;
mod message;
pub mod missed;
mod reads;
pub mod relay;
mod replica;
mod retention;
mod slow_leader;
mod term_start;
mod wal_writes;

pub use disk_writer::{
    DiskError, DiskInput, DiskProgress, DiskWriter, Preallocation, PurgeOptions,
};
pub use member_type::{MemberType, has_added_itself};
pub use message::{
    ConfProposal, Effect, Event, LeaseRequest, LeaseResponse, ProbeOutcome, Proposal, ReadDelay,
};
pub use replica::{
    BootError, BudgetUse, HELD_PROPOSALS_MAX, INFLIGHT_MESSAGES_MAX, Options, Promoter, Replica,
    UNAPPLIED_MAX,
};
pub use retention::{Purged, Retention};
pub use term_start::{TermStart, term_checksum};
