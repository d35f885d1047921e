//! Synchronisation primitives for the applied index and the watch hub. `threads::loom_tests`
//! recompiles those files with loom's.

pub(crate) use std::sync::atomic::{AtomicBool, AtomicU64};
pub(crate) use std::sync::mpsc::{Receiver, SyncSender};

pub(crate) use parking_lot::{Mutex, MutexGuard};
