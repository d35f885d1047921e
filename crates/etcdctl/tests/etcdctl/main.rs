//! Tests of the `etcdctl` binary, most of them without a member. Servers with canned responses
//! stand in for a member's HTTP endpoints.

mod auth_apply;
mod commands;
mod completion;
mod discovery;
mod exit_codes;
mod forward_proxies;
mod input;
mod lost_leases;
mod mirror;
mod mock;
mod self_heal;
mod settings;
mod terminal;
mod top;
mod version;
