//! The decision logic for disaster recovery with standby members, shared by the server,
//! `etcdctl standby` and the simulator.
//!
//! A standby is a learner started with `--standby`. The Raft log does not record that, so the
//! voters may run etcd. [`Lag`] measures replication lag. [`relocation`] is the planned switchover
//! of a healthy cluster to the standbys, and [`takeover`] is the failover, which forms a new
//! cluster from them. Each member detects a failover with its [`Lookout`], and the [`Gate`] decides
//! which RPCs it serves.

mod announcement;
mod concern;
mod gate;
mod lag;
mod lookout;
pub mod lost;
mod refusal;
pub mod relocation;
mod report;
mod shortage;
pub mod succession;
mod survey;
pub mod takeover;

pub use announcement::Announcement;
pub use concern::Concern;
pub use gate::{Denial, Gate, Need, Passage};
pub use lag::Lag;
pub use lookout::{Lookout, LookoutLimits, Question, Sighting};
pub use refusal::Refusal;
pub use report::{KnownSuccessor, Listing, Report, ReportPage, Seat};
pub use shortage::Shortage;
pub use survey::{Heard, Survey};

pub use crate::Contact;
use crate::is_majority;
