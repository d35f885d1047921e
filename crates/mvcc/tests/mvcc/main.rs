//! Tests of the store and the hub with a real backend on an in-memory disk.

mod concurrent;
mod damage;
mod harness;
mod large;
mod model;
mod quota_rules;
mod quotas;
mod script;
mod sorted;
mod store;
mod until;
mod watch;
mod watch_limits;
