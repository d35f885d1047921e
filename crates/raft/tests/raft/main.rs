//! Tests of the library through its public API: scripts, random schedules, bad input and the
//! encodings.

mod bad_input;
mod codec;
mod example;
mod fuzz;
mod hostile;
mod membership;
mod own_scripts;
mod random_schedules;
mod regressions;
mod scripts;
mod text;
mod trace;

use raft::{MemoryStorage, RawNode, Ready};

/// Stores all that a `Ready` asks for.
fn persist(node: &mut RawNode<MemoryStorage>, ready: &Ready) {
    let storage = node.storage_mut();
    if let Some(snapshot) = &ready.snapshot {
        storage.apply_snapshot(snapshot.clone()).expect("newer");
    }
    storage.append(&ready.entries);
    if let Some(hard_state) = ready.hard_state {
        storage.set_hard_state(hard_state);
    }
}
