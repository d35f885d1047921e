//! Tests of a member's files, and of the startup from them.

mod ballast;
mod boot;
mod directories;
mod etcd_states;
mod index_cache;
mod invariants;
mod pairing;
mod repetition;
mod replay;
mod rescue;
mod restore;
mod wal_reads;
