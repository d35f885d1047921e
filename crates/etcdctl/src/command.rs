//! The commands. Each checks its flags and arguments in the same order as upstream etcdctl, since
//! only the first error is reported.

pub(crate) mod alarm;
pub(crate) mod auth;
pub(crate) mod auth_apply;
pub(crate) mod check;
mod child;
pub(crate) mod cluster;
pub(crate) mod completion;
pub(crate) mod concurrency;
pub(crate) mod doctor;
pub(crate) mod downgrade;
pub(crate) mod endpoint;
pub(crate) mod job;
pub(crate) mod kv;
pub(crate) mod lease;
pub(crate) mod migrate;
pub(crate) mod mirror;
pub(crate) mod offline;
pub(crate) mod permission;
pub(crate) mod scale;
pub(crate) mod self_heal;
pub(crate) mod settings;
pub(crate) mod snapshot;
pub(crate) mod standby;
pub(crate) mod top;
pub(crate) mod txn;
pub(crate) mod ui;
pub(crate) mod usage;
pub(crate) mod user;
pub(crate) mod watch;
