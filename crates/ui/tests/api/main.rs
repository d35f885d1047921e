//! Tests the web UI's API against in-process members.

mod cluster;
mod folders;
mod gate;
mod guards;
mod imports;
mod keys;
mod support;
mod usage;
mod users;
