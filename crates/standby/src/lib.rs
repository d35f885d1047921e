//! The decision logic for disaster recovery with standby members, shared by the server,
//! `etcdctl standby` and the simulator.
//!
//! A standby is a learner started with `--standby`. The Raft log does not record that, so the
//! voters may run etcd. [`Lag`] measures replication lag. [`switchover`] is the planned switchover
//! of a healthy cluster to the standbys, and [`takeover`] is the failover, which forms a new
//! cluster from them. Each member detects a failover with its [`FailoverDetector`].

mod announcement;
mod cluster_status;
mod concern;
mod detector;
mod files;
mod lag;
pub mod lost;
mod member_list;
mod plan;
mod rejection;
mod report;
mod shortage;
pub mod succession;
pub mod switchover;
pub mod takeover;

pub use announcement::Announcement;
pub use cluster_status::{ClusterStatus, ProbeResponse};
pub use concern::Concern;
pub use detector::{DetectorLimits, FailoverDetector, MembersRequest, MembersResponse};
pub use files::{Error, StandbyFiles};
pub use lag::Lag;
pub use member_list::{Listing, MemberEntry};
pub use rejection::FailoverRejection;
pub use report::{KnownSuccessor, Report};
pub use shortage::Shortage;
