//! Deterministic simulation testing: runs a whole cluster on one thread from one seed, with a
//! simulated network, disks, clocks and clients.
//!
//! Members run the production code: the core, `heal` and `standby`. [`run::run`] executes a
//! [`plan::Plan`] and returns a [`run::Report`]. Runs share nothing with each other.
//! `cargo xtask sim --seeds 1000` runs many.
//!
//! ```text
//! seed -> Plan -> World: queue of actions by time -> members' stages, messages, clients, faults
//!                          every step -> Observer, clients and watchers check -> Report
//! ```
//!
//! Each thread of `server` is a stage here (`process.rs`), which takes inputs from its queue when
//! the world runs it. Everything whose order may vary in production is drawn from the seed: when a
//! stage runs and how much it takes, when a message arrives, what survives a power failure. Nothing
//! depends on the order of a hash map or on an address, so a seed always gives the same run.
//!
//! A run starts with fault injection, during which only safety is checked. Then the faults stop and
//! liveness is checked: the members must serve requests and converge before a deadline.

mod audits;
pub mod backups;
pub mod bottlenecks;
pub mod catch_up;
pub mod check;
pub mod clients;
pub mod corruption;
pub mod counts;
pub mod coverage;
pub mod crash;
pub mod fault_pairs;
pub mod features;
pub mod healing;
pub mod housekeeping;
mod identity;
pub mod leader_changes;
pub mod mask;
pub mod membership;
pub mod nemesis;
pub mod net;
pub mod observer;
pub mod operator_errors;
pub mod plan;
pub mod process;
pub mod relay;
mod request_id;
mod restores;
pub mod rng;
pub mod write_path;

pub mod rbac;
pub mod run;
pub mod shrink;
pub mod space;
pub mod standby;
pub mod tears;
pub mod trace;
pub mod watchers;
pub mod world;
