//! The WAL and the snapshot files on a disk in memory.

mod bits;
mod crash;
mod example;
mod format;
mod lookup;
mod reading;
mod snap;
mod snapshot_records;
mod support;
mod survey;
mod tears;
mod writer;
