//! Member startup, up to the point where its threads can run: finds the cluster, opens the data
//! directory, and restores the state.

pub(crate) mod announce;
pub(crate) mod data_dir;
pub(crate) mod discovery;
pub(crate) mod failure;
pub(crate) mod force_flag;
mod initial_check;
mod join;
pub(crate) mod old_peers;
pub(crate) mod peer_access;
pub(crate) mod resolve;
pub(crate) mod restore;
