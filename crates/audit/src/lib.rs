//! Decides whether a member's data can be trusted, and what the member may do.
//!
//! Each member judges only itself. Its [`Auditor`] is a sans-I/O state machine, which the server
//! and the simulator both run:
//!
//! ```text
//! hashes of the members --tally--> Verdict --repeated--> Standing --> Permits
//! ```
//!
//! An *audit* collects the members' hashes in a [`Comparison`], and [`tally`] gives its
//! [`Verdict`]. A verdict that is repeated changes the member's [`Standing`], which is stored and
//! told to its peers; `auditor/trust.rs` has these transitions. The rest of the member sees only
//! the [`Permits`] that follow from it.
//!
//! etcd's corruption checks add triggers, and the CORRUPT alarm. With self-healing, an audit also
//! checks the pages and the members' histories, and the crate `heal` repairs what it finds.
// DIFF(etcd): etcd compares only if a flag asks for it, and a member that differs goes on serving.

mod auditor;
mod comparison;
mod evidence;
mod history;
mod message;
mod peer_report;
mod permits;
pub mod replacement;
mod reservation;
mod tally;

pub use auditor::{Auditor, Healing, Options, SelfHeal, View};
pub use comparison::{Comparison, Data, LocalHash, PeerHash, Response, UNIDENTIFIED_MEMBER};
pub use datadir::Standing;
pub use evidence::{Evidence, check_pages};
pub use history::History;
pub use message::{Audit, Effect, Event, Notice, Outcome, Plan, Purpose, Summary, Task};
pub use peer_report::{LocalState, PeerReport, Relation};
pub use permits::{Permits, Service};
pub use reservation::Reservation;
pub use tally::{Verdict, Vote, Votes, tally};
