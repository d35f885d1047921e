//! Logging, listening sockets and systemd integration, shared by the server and the proxy.
//!
//! A binary calls [`log::init`] first, opens its ports with [`bind`], and calls [`systemd::ready`]
//! once it serves. Log lines and errors have etcd's format.

pub mod bind;
pub mod log;
pub mod systemd;

pub use urls::Url;
