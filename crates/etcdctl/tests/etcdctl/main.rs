//! Tests of the `etcdctl` binary without a member. Servers with prepared responses stand in for a member's HTTP pages.

mod commands;
mod completion;
mod discovery;
mod mock;
mod self_heal;
mod settings;
mod top;
mod version;
