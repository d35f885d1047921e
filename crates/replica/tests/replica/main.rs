//! Tests of the replica: its start, its healing, its checks, and members that exchange messages.

mod ballast;
mod boot;
mod heal;
mod index_cache;
mod invariants;
mod members;
mod pairing;
mod replay;
mod scripts;
mod standby;
mod wal_reads;
