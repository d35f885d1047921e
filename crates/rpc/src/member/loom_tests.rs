//! Checks with loom that no message stays in an inbox while all threads sleep.
//!
//! The files of `Inbox` and `SharedTask` are compiled a second time here, where `super::sync` has
//! loom's types. Each task ends only when it has got all its messages, so loom reports a lost
//! wake-up as a deadlock.

#![expect(clippy::duplicate_mod, reason = "loom must run the product's own source")]

#[expect(dead_code, unreachable_pub, reason = "only the first copy is exported")]
#[path = "inbox.rs"]
mod inbox;
#[expect(unreachable_pub, reason = "only the first copy is exported")]
#[path = "shared_task.rs"]
mod shared_task;
mod sync;

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};

use loom::thread;

use self::inbox::{Inbox, ReactorMessage};
use self::sync::{AtomicBool, block_on};

/// Runs `test` in each schedule with up to this many preemptions, unless `LOOM_MAX_PREEMPTIONS`
/// overrides that.
fn model(preemptions: usize, test: impl Fn() + Send + Sync + 'static) {
    let mut model = loom::model::Builder::new();
    model.preemption_bound.get_or_insert(preemptions);
    model.check(test);
}

/// Starts the task of an inbox on a home thread of its own. Each iteration gets the number of new
/// messages.
fn start(
    inbox: &Arc<Inbox>,
    mut iteration: impl FnMut(usize, &Context<'_>) -> Poll<()> + Send + 'static,
) {
    let inbox = Arc::clone(inbox);
    thread::spawn(move || {
        let home = thread::current().id();
        block_on(inbox.reactor.clone().run(poll_fn(move |cx| {
            assert_eq!(inbox.reactor.is_inline(), thread::current().id() != home);
            let mut messages = Vec::new();
            inbox.take(&mut messages, cx.waker());
            iteration(messages.len(), cx)
        })));
    });
}

/// The loop body of a task that exits after receiving this many messages.
fn receive(mut missing: usize) -> impl FnMut(usize, &Context<'_>) -> Poll<()> {
    move |new, _| {
        missing -= new;
        if missing == 0 { Poll::Ready(()) } else { Poll::Pending }
    }
}

fn push(inbox: &Inbox) {
    inbox.push(ReactorMessage::Lost(Vec::new()));
}

fn push_inline(inbox: &Inbox) {
    let _visit = inbox.try_inline();
    push(inbox);
}

/// Checks two threads that act on the inbox of one task, and send it this many messages in total.
fn check_pair(messages: usize, first: fn(&Inbox), second: fn(&Inbox)) {
    model(3, move || {
        let inbox = Arc::new(Inbox::new());
        start(&inbox, receive(messages));
        let other = Arc::clone(&inbox);
        thread::spawn(move || second(&other));
        first(&inbox);
    });
}

#[test]
fn no_message_is_lost_between_two_inline_pollers() {
    check_pair(2, push_inline, push_inline);
}

#[test]
fn no_message_is_lost_during_an_inline_poll() {
    check_pair(2, push_inline, push);
}

#[test]
fn no_message_is_lost_during_an_inline_guard_without_messages() {
    check_pair(1, |inbox| drop(inbox.try_inline()), push);
}

/// Consensus does this to end an event loop iteration, and a reactor if a connection has more to
/// read.
#[test]
fn a_task_that_wakes_itself_is_polled_again() {
    model(4, || {
        let inbox = Arc::new(Inbox::new());
        let mut has_updates = false;
        start(&inbox, move |new, cx| {
            if has_updates {
                return Poll::Ready(());
            }
            has_updates = new > 0;
            if has_updates {
                cx.waker().wake_by_ref();
            }
            Poll::Pending
        });
        push_inline(&inbox);
    });
}

/// The timer wakes consensus in the first way, and apply wakes the reactors in the second.
#[test]
fn a_wake_up_without_a_message_is_not_lost() {
    let wake_inline = |inbox: &Inbox| {
        let _visit = inbox.try_inline();
        inbox.reactor.wake();
    };
    for wake in [wake_inline, Inbox::wake] {
        model(2, move || {
            let inbox = Arc::new(Inbox::new());
            let is_due = Arc::new(AtomicBool::new(false));
            let seen = Arc::clone(&is_due);
            let mut messages = receive(1);
            start(&inbox, move |new, cx| match messages(new, cx) {
                Poll::Ready(()) if seen.load(Ordering::Relaxed) => Poll::Ready(()),
                _ => Poll::Pending,
            });
            let other = Arc::clone(&inbox);
            thread::spawn(move || push_inline(&other));
            is_due.store(true, Ordering::Relaxed);
            wake(&inbox);
        });
    }
}

/// Apply runs a reactor inline, which runs consensus inline, which responds to the reactor.
#[test]
fn no_message_is_lost_in_nested_inline_polls() {
    model(2, || {
        let reactor = Arc::new(Inbox::new());
        let consensus = Arc::new(Inbox::new());
        let to_consensus = Arc::clone(&consensus);
        let mut messages = receive(2);
        let mut has_requested = false;
        start(&reactor, move |new, cx| {
            if new > 0 && !std::mem::replace(&mut has_requested, true) {
                push_inline(&to_consensus);
            }
            messages(new, cx)
        });
        let to_reactor = Arc::clone(&reactor);
        let mut request = receive(1);
        start(&consensus, move |new, cx| request(new, cx).map(|()| push(&to_reactor)));
        push_inline(&reactor);
    });
}
