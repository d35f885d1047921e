//! The routes about the cluster itself: members, database size, hot spots, leases, users and roles.

mod auth;
mod busy;
mod forecast;
mod leases;
mod overview;
mod sampler;

pub(crate) use auth::auth;
pub(crate) use busy::busy;
pub(crate) use leases::{lease, leases};
pub(crate) use overview::{Overviews, latest};
pub(crate) use sampler::sample;

/// The most calls that a request has in flight when it reads many leases, users or roles.
const CALLS_MAX: usize = 32;
