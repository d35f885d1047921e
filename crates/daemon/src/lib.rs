//! What a server process needs from its host, whether it is a member or a proxy.
//!
//! A program calls [`log::init`] first, opens its ports with [`bind`], and calls [`systemd::ready`] once it serves. Log
//! lines and errors have the form that they have in etcd.

pub mod bind;
pub mod log;
pub mod systemd;

pub use urls::Url;
