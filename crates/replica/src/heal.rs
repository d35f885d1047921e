//! The decisions of `--self-heal`, which the server and the simulator both carry out.
//!
//! There is one remedy for all losses: the member is removed, and a *successor* with a new id joins as a learner. To raft the
//! old member has crashed for good, so no quorum can count a vote or an entry that it has forgotten.
//!
//! ```text
//! Sound --damage, or no log--> Lost --the others have a quorum--> Replacing --removed, added--> Verifying --> Sound
//!                               ^                                                                   |
//!                               +------------------------- the new data is damaged, too ------------+
//! ```
//!
//! [`Admission`] decides before the member starts, and [`Monitor`] while it runs. Both record the stage in a journal
//! ([`Files`]) before they act on it, so each step can be repeated after a crash.

mod admission;
mod audit;
mod files;
mod journal;
mod monitor;
pub(crate) mod successor;

pub use admission::{Admission, Answer, Applicant, Obstacle, Refusal, Start, Step};
pub use audit::{Audit, Comparison, PeerHash, Verdict, check_pages, local_hash};
pub use files::Files;
pub use monitor::{Action, Facts, Monitor};
