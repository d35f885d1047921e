//! Tests of the replica: its start, its checks, and members that exchange messages.

mod ballast;
mod boot;
mod comparison;
mod directories;
mod index_cache;
mod invariants;
mod members;
mod pairing;
mod replay;
mod scripts;
mod startup;
mod wal_reads;
