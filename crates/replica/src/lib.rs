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
//! Messages that must wait for a write are among the `responses` of its [`Persist`].

pub mod admission;
mod apply_progress;
mod backlog;
mod ballast;
pub mod boot;
pub mod comparison;
pub mod data_dir;
mod disk_writer;
mod forwarded;
pub mod founding;
pub mod handshake;
mod held_appends;
pub mod identity;
pub mod index_cache;
mod install;
pub mod invariants;
pub mod lazy;
mod leases;
mod links;
mod log_cache;
mod log_writer;
mod member_type;
mod message;
pub mod missed;
pub mod origin;
mod pairing;
mod reads;
pub mod received;
pub mod relay;
mod replica;
pub mod restore;
mod retention;
mod slow_leader;
pub mod survey;
mod term_start;
mod time_limits;
mod wal_writes;

pub use ballast::{Ballast, DiskFullAction};
pub use disk_writer::{
    DiskError, DiskInput, DiskProgress, DiskWriter, Preallocation, PurgeOptions,
};
pub use install::{InstallError, Installed, install_database};
pub use log_writer::LogWriter;
pub use member_type::{MemberType, has_added_itself};
pub use message::{
    ConfProposal, Effect, Event, LeaseRequest, LeaseResponse, LogStep, Persist, ProbeOutcome,
    Proposal, ReadDelay,
};
pub use replica::{
    Boot, BootError, BudgetUse, HELD_PROPOSALS_MAX, INFLIGHT_MESSAGES_MAX, Options, Promoter,
    Replica, UNAPPLIED_MAX,
};
pub use retention::{Purged, Retention};
pub use term_start::{TermStart, term_checksum};
pub use time_limits::TimeLimits;

/// The permissions of the directories that etcd makes.
pub const DIR_MODE: u32 = 0o700;
/// The permissions of the files that etcd makes.
pub const FILE_MODE: u32 = 0o600;
