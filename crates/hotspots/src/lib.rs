//! Finds the busiest keys, prefixes and clients of the last minute, and the slowest requests of the
//! last hour, in bounded memory.
//!
//! A thread that serves requests asks its [`Sampler`] whether to count a request, and adds those to
//! its [`Window`]. A [`Summary`] merges the windows of all threads. [`Slowest`] keeps individual
//! requests. Times are arguments, and count from an origin that all threads share.

mod load;
mod names;
mod sampler;
mod sketch;
mod slowest;
mod window;

pub use load::{Load, Measure};
pub use names::{NAME_BYTES_MAX, prefix};
pub use sampler::{Cost, Sampler};
pub use sketch::Sketch;
pub use slowest::Slowest;
pub use window::{Summary, Window};

/// The maximum number of names or requests in a ranking.
pub const RANKS_MAX: usize = 20;
