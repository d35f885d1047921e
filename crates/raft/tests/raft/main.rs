//! Tests of the library through its public API: scripts, random schedules, bad input and the
//! encodings.

mod bad_input;
mod codec;
mod example;
mod fuzz;
mod hostile;
mod membership;
mod own_scripts;
mod proposals;
mod random_schedules;
mod regressions;
mod scripts;
mod text;
mod trace;
mod unsafe_uses;

use raft::{ConfChangeV2, MemoryStorage, Message, MessageType, RawNode, Ready};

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

/// Lets a leader propose a change, which all others acknowledge. The change is then committed and
/// advanced, but not passed to `apply_conf_change`.
fn commit_change(leader: &mut RawNode<MemoryStorage>, change: &ConfChangeV2) {
    leader.propose_conf_change_v2(change).expect("it leads");
    let status = leader.basic_status();
    let index = *leader.log_indexes().end();
    let mut others = Vec::new();
    leader.with_progress(|id, _| others.extend((id != status.id).then_some(id)));
    for from in others {
        let msg_type = MessageType::AppResp;
        let term = status.hard_state.term;
        let m = Message { msg_type, from, to: status.id, term, index, ..Message::default() };
        leader.step(m).expect("an acknowledgement");
    }
    while leader.has_ready() {
        let ready = leader.ready();
        persist(leader, &ready);
        leader.advance(ready);
    }
}
