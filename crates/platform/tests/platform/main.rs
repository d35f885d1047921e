//! Tests of the real disk and the disk in memory.

mod behaviour;
mod cache;
mod heap;
mod host;
mod startup;
