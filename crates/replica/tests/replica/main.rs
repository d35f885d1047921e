//! Tests of the replica: its checks, and members that exchange messages.

mod identity;
mod members;
mod odd_peers;
mod scripts;
