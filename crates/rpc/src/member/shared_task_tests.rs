use std::future::poll_fn;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::task::Poll;
use std::thread::{self, JoinHandle, ThreadId};

use testkit::{PATIENCE, eventually};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

use super::shared_task::{InlinePoll, SharedTask};

/// Starts a task on a thread of its own.
fn start(future: impl Future<Output = ()> + Send + 'static) -> (SharedTask, JoinHandle<()>) {
    let task = SharedTask::default();
    let run = task.clone().run(future);
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    (task, thread::spawn(move || runtime.block_on(run)))
}

/// A task that answers each number with that number and the thread that has taken it.
fn echo() -> (impl Future<Output = ()>, UnboundedSender<u32>, Receiver<(u32, ThreadId)>) {
    let (queue, mut numbers) = unbounded_channel();
    let (response, responses) = channel();
    let future = async move {
        while let Some(number) = numbers.recv().await {
            response.send((number, thread::current().id())).expect("the test listens");
        }
    };
    (future, queue, responses)
}

fn acquire_when_parked(task: &SharedTask) -> InlinePoll {
    eventually("the task to be parked", || task.try_inline())
}

fn join(home: JoinHandle<()>) {
    eventually("the home thread to end", || home.is_finished());
    home.join().expect("no panic");
}

/// What a task reports until it ends.
fn reports<T>(queue: &Receiver<T>) -> Vec<T> {
    let next = || match queue.recv_timeout(PATIENCE) {
        Ok(report) => Some(report),
        Err(RecvTimeoutError::Disconnected) => None,
        Err(RecvTimeoutError::Timeout) => panic!("waited in vain for the task to end"),
    };
    std::iter::from_fn(next).collect()
}

#[test]
fn the_guard_holder_polls_inline_and_others_wake_the_home_thread() {
    let (future, queue, responses) = echo();
    let (task, home) = start(future);
    let inline_guard = acquire_when_parked(&task);
    assert!(task.try_inline().is_none(), "one visitor at a time");
    queue.send(1).expect("the task runs");
    assert!(responses.try_recv().is_err(), "the turn comes at the end of the visit");
    drop(inline_guard);
    assert_eq!(responses.try_recv(), Ok((1, thread::current().id())));
    queue.send(2).expect("the task runs");
    assert_eq!(responses.recv_timeout(PATIENCE), Ok((2, home.thread().id())));

    let inline_guard = acquire_when_parked(&task);
    drop(queue);
    drop(inline_guard);
    // The home thread learns that the task has ended on another thread.
    join(home);
    assert!(task.try_inline().is_none());
}

#[test]
fn the_guard_holder_polls_once_and_leaves_the_rest_to_the_home_thread() {
    let (poll_sender, polls) = channel();
    let mut count = 0;
    let (task, home) = start(poll_fn(move |cx| {
        poll_sender.send(thread::current().id()).expect("the test listens");
        count += 1;
        if count > 1 {
            cx.waker().wake_by_ref();
        }
        if count == 4 { Poll::Ready(()) } else { Poll::Pending }
    }));
    drop(acquire_when_parked(&task));
    let inline_guard = acquire_when_parked(&task);
    task.wake();
    drop(inline_guard);
    let at_home = home.thread().id();
    let here = thread::current().id();
    assert_eq!(reports(&polls), [at_home, here, at_home, at_home]);
}

#[test]
fn no_wake_up_is_lost_among_many_inline_pollers() {
    const ROUNDS: u32 = 2000;
    const SENDERS: u32 = 4;
    let (queue, mut requests) = unbounded_channel::<std::sync::mpsc::Sender<()>>();
    let (task, home) = start(async move {
        while let Some(response) = requests.recv().await {
            response.send(()).expect("the sender waits");
        }
    });
    let submit = |sender: u32| {
        let (response, responses) = channel();
        for round in 0..ROUNDS {
            let inline_guard = (round % SENDERS != sender).then(|| task.try_inline());
            queue.send(response.clone()).expect("the task runs");
            drop(inline_guard);
            responses.recv_timeout(PATIENCE).expect("a response, unless a wake-up is lost");
        }
    };
    thread::scope(|scope| {
        for sender in 0..SENDERS {
            scope.spawn(move || submit(sender));
        }
    });
    drop(queue);
    join(home);
}

#[test]
fn a_task_ends_with_its_runtime_even_while_acquired_inline() {
    for is_inline in [false, true] {
        let (future, queue, _responses) = echo();
        let task = SharedTask::default();
        let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
        runtime.spawn(task.clone().run(future));
        runtime.block_on(tokio::task::yield_now());
        let inline_guard = is_inline.then(|| task.try_inline().expect("the task waits"));
        drop(runtime);
        drop(inline_guard);
        assert!(queue.is_closed());
    }
}

#[test]
fn a_task_knows_whether_it_is_polled_inline() {
    let task = SharedTask::default();
    let (poll_sender, polls) = channel();
    let this_thread = task.clone();
    let mut count = 0;
    let run = task.clone().run(poll_fn(move |_| {
        poll_sender.send(this_thread.is_inline()).expect("the test listens");
        count += 1;
        if count == 3 { Poll::Ready(()) } else { Poll::Pending }
    }));
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    thread::spawn(move || runtime.block_on(run));
    let inline_guard = acquire_when_parked(&task);
    task.wake();
    drop(inline_guard);
    task.wake();
    assert_eq!(reports(&polls), [false, true, false]);
}
