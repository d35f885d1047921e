//! The types with which `inbox` and `shared_task` synchronise. `loom_tests` compiles both again
//! with others.

pub(super) use std::sync::atomic::AtomicBool;

pub(super) use parking_lot::Mutex;
pub(super) use tokio::runtime::Handle;
