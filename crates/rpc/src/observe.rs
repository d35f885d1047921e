//! Records what calls do.

pub(crate) mod activity;
pub(crate) mod trace;
