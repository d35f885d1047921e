//! The decisions about standby members, which the server, `etcdctl standby` and the simulator carry out.
//!
//! A standby is a learner that was started with `--standby`. The log does not know that, so the voters may run etcd. [`Lag`] says how
//! far one is behind. [`relocation`] moves a working cluster to the standbys, and [`takeover`] makes a new cluster of them. The
//! [`Lookout`] of each member finds out that this has happened, and the [`Gate`] decides which calls a member serves.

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
