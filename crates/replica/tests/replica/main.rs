//! Tests of the replica: its start, its checks, and members that exchange messages.

mod ballast;
mod boot;
mod comparison;
mod directories;
mod etcd_states;
mod history;
mod identity;
mod index_cache;
mod invariants;
mod members;
mod odd_peers;
mod pairing;
mod repetition;
mod replay;
mod rescue;
mod restore;
mod scripts;
mod startup;
mod wal_reads;
