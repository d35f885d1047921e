//! The decisions of `--self-heal`, which the server and the simulator both carry out.
//!
//! A member's vote and its acknowledged entries are in its WAL, so a member whose WAL is intact is
//! *repaired* and keeps its ID. It rebuilds corrupted leaf pages with records from any member
//! ([`backend::PageRepairer`]), or else fetches a copy of a database whose hash a majority
//! confirms.
//!
//! A member that has lost its WAL, or that cannot get data from any peer, is *replaced*: it is
//! removed, and a *replacement* with a new ID joins as a learner. To Raft the old member has
//! crashed permanently, so no quorum can count a vote or an entry that it has lost.
//!
//! Two conditions guard a copy and a replacement. The other voters must have a quorum without the
//! member, and their [`History`](audit::History) must contain all that the member holds. Otherwise
//! the member keeps its data, runs if it can, and raises an alarm.
//!
//! ```text
//! Healthy --data loss--> Corrupted, Lost, Removed --both conditions hold--> Replacing
//!   ^  ^                     |        |                                       |   ^
//!   |  +--repaired, or-------+        +--other history--> Isolated   removed, |   | new data is
//!   |     they do not                                                   added v   | corrupted
//!   +------------------------------------------------------------------------ Verifying
//! ```
//!
//! Raft cannot tell two histories apart, so its messages pass only between members that
//! [`History::admits`](audit::History::admits).
//!
//! [`Precheck`] and [`StartupRecovery`] (startup recovery) decide before the member starts, and
//! [`Monitor`] while it runs, by what the [auditor](audit::Auditor) finds. They record each stage
//! in a journal ([`HealFiles`]) before they act on it, so each step can be retried after a crash.
//!
//! | term | meaning |
//! |---|---|
//! | current | having just completed a linearizable read |
//! | healthy | not found corrupted by its last audit |
//! | diverged | having a history that contradicts this member's |
//! | term checksum | the checksum of a term's first request; it tells terms of one number apart |
//! | unlisted peer | a process that dials a recovering member, and is in no member list |
//! | reservation | the slot of a member that has removed itself, which is kept for its replacement |

mod blocker;
mod copy;
mod files;
mod journal;
mod local_data;
mod monitor;
mod precheck;
mod recovery;
mod status;

pub use blocker::{Blocker, HealRejection, LearnerLimit};
pub use copy::revision_to_compare;
pub use files::{HealFiles, Loss, is_data_loss, recorded_wal_dir};
pub use monitor::{Action, MemberState, Monitor};
pub use precheck::Precheck;
pub use recovery::{Answer, Join, Round, StartupConfig, StartupRecovery, Step};
pub use status::{LastAudit, Repairs, Replacement, Status};
