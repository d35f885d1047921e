//! The decisions of `--self-heal`, which the server and the simulator both carry out.
//!
//! A member's vote and its acknowledged entries are in its WAL, so a member whose WAL is intact is
//! *repaired* and keeps its ID. It rebuilds corrupted leaf pages with records from any member
//! ([`backend::Mender`]), or else fetches a copy of a database whose hash a majority confirms.
//!
//! A member that has lost its WAL, or that cannot get data from any peer, is *replaced*: it is
//! removed, and a *successor* with a new ID joins as a learner. To Raft the old member has crashed
//! permanently, so no quorum can count a vote or an entry that it has lost.
//!
//! Two conditions guard a copy and a replacement. The other voters must have a quorum without the
//! member, and their [`History`] must contain all that the member holds. Otherwise the member keeps
//! its data, runs if it can, and raises an alarm.
//!
//! ```text
//! Sound --damage--> Damaged, Lost, Removed --both conditions hold--> Replacing --removed, added--> Verifying --> Sound
//!   ^                  |        |                                       ^                              |
//!   +--repaired, or----+        +--other history--> Foreign             +--the new data is damaged-----+
//!      they do not
//! ```
//!
//! Raft cannot tell two histories apart, so its messages pass only between members that
//! [`History::admits`].
//!
//! [`Precheck`] and [`Clearance`] (startup recovery) decide before the member starts, and
//! [`Monitor`] while it runs. They record each stage in a journal ([`Files`]) before they act on
//! it, so each step can be retried after a crash.
//!
//! | term | meaning |
//! |---|---|
//! | testimony | what a member with self-healing reports about its own data |
//! | witness | another member's answers: its testimony and its hashes |
//! | current | having just completed a linearizable read |
//! | sound | not found damaged by its last audit |
//! | foreign | having a history that contradicts this member's |
//! | holdings | the data in the files of a stopped member |
//! | stamp | the checksum of a term's first request, which tells two terms of the same number apart |
//! | stranger | a process that dials a member in its clearance, and that no list of members has |
//! | vacancy | the place of a member that has removed itself, which is kept for its successor |

mod audit;
mod clearance;
mod copy;
mod files;
mod history;
mod holdings;
mod journal;
mod monitor;
mod obstacle;
mod precheck;
mod status;
mod successor;
mod vacancy;
mod witness;

pub use audit::{Audit, Verdict, check_database};
pub use clearance::{Answer, Applicant, Clearance, Join, Round, Step};
pub use copy::revision_to_compare;
pub use files::Loss;
pub use history::History;
pub use monitor::{Action, Facts, Monitor, MonitorOptions};
pub use obstacle::{LearnerLimit, Obstacle, Refusal};
pub use precheck::Precheck;
pub use status::{LastAudit, Repairs, Replacement, Status};
pub use successor::is_replaced;
pub use witness::{PeerHash, Testimony, Witness};

// Healing shares these with other features, and they are not released. Of this module, `server`
// exposes only `Status`, `LastAudit`, `Replacement`, `Verdict` and `Repairs`, whose paths must
// stay.
pub use crate::boot::{Files, Start, check_all_pages as check_pages};
pub use crate::to_hash;
