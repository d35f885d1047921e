//! The WAL and the snapshot files on a disk in memory.

mod bits;
mod crash;
mod format;
mod lookup;
mod snap;
mod support;
mod survey;
mod writer;
