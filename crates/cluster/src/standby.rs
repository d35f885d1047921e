//! The decision logic for disaster recovery with standby members, shared by the server,
//! `etcdctl standby` and the simulator.
//!
//! A standby is a learner started with `--standby`. The Raft log does not record that, so the
//! voters may run etcd. [`Lag`] measures replication lag. [`relocation`] is the planned switchover
//! of a healthy cluster to the standbys, and [`takeover`] is the failover, which forms a new
//! cluster from them. Each member detects a failover with its [`Lookout`], and the [`Gate`] decides
//! which RPCs it serves.
//!
//! | name | meaning |
//! |---|---|
//! | [`Lookout`] | the failover detector |
//! | [`Question`], [`Sighting`] | its request for a peer's member list, and the response |
//! | [`Survey`] | the status that a command has collected from all members |
//! | [`Seat`] | an entry of a member list |
//! | [`Refusal`] | the reason for which a switchover or a failover is rejected |

mod announcement;
mod cluster_status;
mod concern;
mod detector;
mod gate;
mod lag;
pub mod lost;
mod rejection;
pub mod relocation;
mod report;
mod shortage;
pub mod succession;
pub mod takeover;

pub use announcement::Announcement;
pub use cluster_status::{Heard, Survey};
pub use concern::Concern;
pub use detector::{Lookout, LookoutLimits, Question, Sighting};
pub use gate::{Denial, Gate, Need, Passage};
pub use lag::Lag;
pub use rejection::Refusal;
pub use report::{KnownSuccessor, Listing, Report, ReportPage, Seat};
pub use shortage::Shortage;

pub use crate::Contact;
use crate::is_majority;
