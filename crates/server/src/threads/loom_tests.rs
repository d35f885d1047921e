//! Checks with loom that no notification from apply is lost while consensus or the watch thread
//! sleeps.
//!
//! The files under test are recompiled here, where `super::sync` provides loom's types. Timers
//! never fire. Once the other threads are done, a test closes the remaining thread's queue, so that
//! it exits where it would otherwise sleep forever.

#![expect(clippy::duplicate_mod, reason = "loom must run the product's own source")]

#[path = "../shared/applied_index.rs"]
mod applied_index;
#[path = "watch/stage.rs"]
mod stage;
#[path = "watch/unsent_events.rs"]
mod unsent_events;
#[expect(dead_code, reason = "apply uses the first copy")]
#[path = "watch/watchers.rs"]
mod watchers;

mod consensus;
mod hub;
mod sync;

use loom::thread::JoinHandle;

/// Runs `test` under every schedule with at most `preemptions` preemptions, unless
/// `LOOM_MAX_PREEMPTIONS` overrides that.
fn model(preemptions: usize, test: impl Fn() + Copy + Send + Sync + 'static) {
    let mut model = loom::model::Builder::new();
    model.preemption_bound.get_or_insert(preemptions);
    model.check(move || drop(spawn(test)));
}

/// Starts a thread with a larger stack than loom's default, which is too small for the store.
fn spawn<T: Send + 'static>(run: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    loom::thread::Builder::new().stack_size(1 << 16).spawn(run).expect("a thread")
}
