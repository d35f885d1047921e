//! A simulator that runs a whole cluster in one thread from one seed, with its network, disks, clocks and clients.
//!
//! It has no model of a member, but runs the code that production runs, from `raft` to `replica`. [`run::run`] plays a
//! [`plan::Plan`] and returns a [`run::Report`]. Runs share nothing with each other. `cargo xtask sim --seeds 1000`
//! runs many.
//!
//! ```text
//! seed -> Plan -> World: queue of actions by time -> members' stages, messages, clients, faults
//!                          every step -> Observer, clients and watchers judge -> Report
//! ```
//!
//! Each thread of `server` is a stage here (`process.rs`), which takes inputs from its queue when
//! the world runs it. Everything whose order may vary in production is drawn from the seed: when a
//! stage runs and how much it takes, when a message arrives, what survives a power failure. Nothing
//! depends on the order of a hash map or on an address, so a seed always gives the same run.
//!
//! A run begins with faults, during which only safety is checked. Then the faults end, and the
//! members must serve and agree within a time limit.

pub mod backups;
pub mod check;
pub mod clients;
pub mod corruption;
pub mod coverage;
pub mod crash;
pub mod features;
pub mod front_door;
pub mod healing;
pub mod housekeeping;
pub mod mask;
pub mod membership;
pub mod mistakes;
pub mod nemesis;
pub mod net;
pub mod observer;
pub mod plan;
pub mod process;
pub mod queue;
pub mod relay;
pub mod rng;

pub mod run;
pub mod shrink;
pub mod space;
pub mod standby;
pub mod trace;
pub mod users;
pub mod watchers;
pub mod world;
