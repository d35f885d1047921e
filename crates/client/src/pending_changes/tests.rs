use super::PendingChanges;
use bytes::Bytes;
use std::task::{Context, Poll, Waker};
use testkit::in_time;
use tokio::sync::oneshot;

#[tokio::test]
async fn a_change_continues_and_others_wait_for_it() {
    let pending_changes = PendingChanges::default();
    let key = Bytes::from("a");
    let (end, ended) = oneshot::channel::<()>();
    let (sender, receiver) = oneshot::channel();
    let mut change = Box::pin(pending_changes.run_to_completion(&key, async move {
        ended.await.expect("it is sent");
        sender.send(()).expect("it is awaited");
    }));
    let mut context = Context::from_waker(Waker::noop());
    assert!(change.as_mut().poll(&mut context).is_pending());
    assert!(!pending_changes.any(|_| true), "somebody waits for it");
    drop(change);
    assert!(pending_changes.any(|pending_key| *pending_key == key));
    in_time("a key without changes", pending_changes.wait(|pending_key| *pending_key == "b")).await;
    let mut waiting = Box::pin(pending_changes.wait(|pending_key| *pending_key == key));
    assert!(waiting.as_mut().poll(&mut context).is_pending());
    end.send(()).expect("the change goes on");
    in_time("the end of the change", receiver).await.expect("the change goes on");
    in_time("the waiter to wake up", waiting).await;
    assert!(!pending_changes.any(|_| true));
}

#[tokio::test]
async fn a_change_that_is_awaited_marks_nothing() {
    let pending_changes = PendingChanges::default();
    let key = Bytes::from("a");
    let result = in_time("the change", pending_changes.run_to_completion(&key, async { 7 })).await;
    assert_eq!(result.expect("the runtime goes on"), 7);
    assert!(!pending_changes.any(|_| true));
    let mark = pending_changes.mark(Bytes::from("a"));
    let other = pending_changes.mark(Bytes::from("a"));
    drop(mark);
    let mut context = Context::from_waker(Waker::noop());
    let mut waiting = Box::pin(pending_changes.wait(|_| true));
    assert!(waiting.as_mut().poll(&mut context).is_pending());
    drop(other);
    assert_eq!(waiting.as_mut().poll(&mut context), Poll::Ready(()));
}
