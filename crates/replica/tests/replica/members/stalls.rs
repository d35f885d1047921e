//! When a member counts as unable to store or apply.

use super::*;

fn applied(index: u64) -> Event {
    Event::Applied { index, conf_changes: Vec::new(), snapshot: None }
}

/// An append from the leader of term 2 that commits its entry of `bytes` bytes at `index`.
fn committed(index: u64, bytes: usize) -> Event {
    let log_term = if index == 2 { 1 } else { 2 };
    let mut message = Message { log_term, ..append(index - 1, 2, index) };
    message.entries[0].data = vec![0; bytes].into();
    Event::Peer(message)
}

/// Lets the request timeout pass, and expects a stall from its last tick on.
fn expect_stall(follower: &mut Replica) {
    for _ in 0..options(1, 7).change_ticks {
        assert!(!follower.is_stalled());
        step(follower, Event::Peer(from(2, MessageType::Heartbeat, 2)));
        step(follower, Event::Tick);
    }
    assert!(follower.is_stalled());
}

#[test]
fn a_member_has_stalled_while_its_wal_or_its_apply_hangs() {
    let mut follower = member(1, 7);
    let writing = step(&mut follower, committed(2, 1));
    expect_stall(&mut follower);
    settle(&mut follower, writing);
    assert!(follower.is_stalled(), "its watchers still lack the entry");
    run(&mut follower, applied(2));
    run(&mut follower, committed(3, 1));
    expect_stall(&mut follower);
    run(&mut follower, applied(3));
    assert!(!follower.is_stalled());
}

#[test]
fn a_member_has_stalled_while_it_takes_no_entries_because_its_backend_hangs() {
    let mut follower = member(1, 7);
    run(&mut follower, committed(2, 1000));
    run(&mut follower, applied(2));
    let effects = run(&mut follower, committed(3, 1));
    assert!(sent(&effects).is_empty(), "{effects:?}");
    expect_stall(&mut follower);
}

#[test]
fn a_member_that_is_idle_or_slow_has_not_stalled() {
    let mut follower = member(1, 7);
    for _ in 0..200 {
        tick_with_heartbeat(&mut follower);
        assert!(!follower.is_stalled());
    }
    for index in 2..6 {
        run(&mut follower, committed(index, 1));
    }
    for index in 2..6 {
        for _ in 1..options(1, 7).change_ticks {
            tick_with_heartbeat(&mut follower);
            assert!(!follower.is_stalled());
        }
        run(&mut follower, applied(index));
    }
}
