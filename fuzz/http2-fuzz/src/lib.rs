//! A differential fuzzer. It feeds the same bytes to `http2` and to the `h2` crate, and requires
//! that both decode the same events or both report an error.
//!
//! [`judge`] runs one input, [`generate`] makes the input of a seed, and [`shrink`] reduces a
//! failing one. Nothing is kept from one input to the next, and there are no sockets and no
//! runtime. `cargo xtask fuzz` runs it for long, `fuzz/` runs it with libFuzzer.
//!
//! [`trip`] tests bytes that the libraries write themselves: it makes calls between a client of one
//! and a server of the other.
//!
//! Both sides read an input frame by frame. After each frame both must have reported the same
//! events, reset the same stream, or closed the connection. Where one side may be less strict than
//! the other, [`allowed`] says why.

pub mod allowed;
mod block;
mod frame;
mod frame_result;
mod generate;
mod judge;
mod ours;
mod plan;
mod shrink;
mod theirs;
mod trips;

pub use generate::generate;
pub use judge::{Disagreement, FuzzStats, judge};
pub use shrink::shrink;
pub use trips::trip;
