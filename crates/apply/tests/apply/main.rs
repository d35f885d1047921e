//! Tests of the applier with a real backend on an in-memory disk.

mod catch_up;
mod cluster_version;
mod compatibility;
mod defragment;
mod deletion;
mod entries;
mod full_disk;
mod installation;
mod learners;
mod member;
mod permissions;
mod publication;
mod scans;
mod scripts;
mod ticks;
mod txn_text;
