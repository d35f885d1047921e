//! The routes about the cluster itself: members, database size, rates, maintenance, hot spots,
//! leases, users and roles, and the findings of the doctor.

mod auth;
mod busy;
mod diagnostics;
mod leases;
mod maintenance;
mod overview;
mod sampler;
mod traffic;

pub(crate) use auth::{auth, change_auth};
pub(crate) use busy::busy;
pub(crate) use diagnostics::Doctor;
pub(crate) use leases::{lease, leases, revoke};
pub(crate) use maintenance::{compact, defragment, disarm};
pub(crate) use overview::{OverviewReceiver, latest};
pub(crate) use sampler::sample;
pub(crate) use traffic::{Traffic, record};

/// The maximum number of RPCs that a request has in flight when it reads many leases, users or
/// roles.
const CONCURRENT_RPCS_MAX: usize = 32;
