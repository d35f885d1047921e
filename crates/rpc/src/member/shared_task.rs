//! A task that is polled inline by the thread that sends it a message, because waking another
//! thread costs more than a short poll.
//!
//! The task has a home thread, which polls it after an ordinary wake-up. While the task is idle,
//! another thread may run it inline ([`SharedTask::try_inline`]): that thread acquires the task,
//! pushes to its queue, and polls it once. No thread ever blocks on the task.

use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Wake, Waker};

use super::sync::{AtomicBool, Handle, Mutex};

/// A handle to a task that other threads may run inline. Like a queue, it exists before the threads
/// that use it.
#[derive(Clone, Default)]
pub struct SharedTask(Arc<Shared>);

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    /// Whether the current poll runs inline on another thread. Only the thread that holds the task
    /// uses this.
    is_running_inline: AtomicBool,
}

#[derive(Default)]
struct State {
    /// The task, unless a thread has taken it, or it has not started or has ended.
    parked_task: Option<Task>,
    is_woken: bool,
    has_ended: bool,
    /// Wakes the home thread.
    home_waker: Option<Waker>,
}

struct Task {
    future: Pin<Box<dyn Future<Output = ()> + Send>>,
    waker: Waker,
    /// The runtime of the home thread, which has the task's sockets, timers and children.
    runtime: Handle,
}

/// A guard with the exclusive right to poll a task. Dropping it polls the task if that was woken
/// meanwhile.
///
/// The task cannot run until then, so the holder must not do anything slow.
pub struct InlinePoll {
    shared: Arc<Shared>,
    task: Option<Task>,
}

impl SharedTask {
    /// Runs `future` to its end, with the calling thread as its home.
    ///
    /// The future must not use tokio's `yield_now`, which would leave it with the runtime of the
    /// thread that runs it inline.
    pub async fn run(self, future: impl Future<Output = ()> + Send + 'static) {
        let home_guard = HomeGuard(&self.0);
        let future = Box::pin(tokio::task::coop::unconstrained(future));
        let waker = Waker::from(Arc::clone(&self.0));
        let mut next = Some(Task { future, waker, runtime: Handle::current() });
        while let Some(task) = next {
            if self.0.poll_once(task, false) {
                // Let the runtime poll the sockets, however busy the task is.
                tokio::task::yield_now().await;
            }
            next = poll_fn(|cx| home_guard.poll_woken(cx)).await;
        }
    }

    /// Acquires the task to run it inline. `None` if it is running or about to, in which case it
    /// sees new messages without a wake-up.
    #[must_use]
    pub fn try_inline(&self) -> Option<InlinePoll> {
        let mut state = self.0.state.lock();
        let task = if state.is_woken { None } else { state.parked_task.take() }?;
        Some(InlinePoll { shared: Arc::clone(&self.0), task: Some(task) })
    }

    /// Whether the task is currently being run inline by another thread.
    #[inline]
    #[must_use]
    pub fn is_inline(&self) -> bool {
        self.0.is_running_inline.load(Ordering::Relaxed)
    }

    /// Schedules a poll of the task.
    pub fn wake(&self) {
        self.0.wake_by_ref();
    }
}

impl Shared {
    /// Polls the task once, and puts it back. Returns whether it was woken meanwhile.
    fn poll_once(&self, mut task: Task, is_inline: bool) -> bool {
        self.is_running_inline.store(is_inline, Ordering::Relaxed);
        self.state.lock().is_woken = false;
        if task.future.as_mut().poll(&mut Context::from_waker(&task.waker)).is_pending() {
            return self.park(task);
        }
        drop(task);
        let mut state = self.state.lock();
        state.has_ended = true;
        let home_waker = state.home_waker.take();
        drop(state);
        home_waker.inspect(Waker::wake_by_ref);
        false
    }

    /// Parks the task, and wakes its home thread if the task was woken meanwhile. Returns whether
    /// it was.
    fn park(&self, task: Task) -> bool {
        let mut state = self.state.lock();
        if state.has_ended {
            return false;
        }
        state.parked_task = Some(task);
        let is_woken = state.is_woken;
        let home_waker = if is_woken { state.home_waker.take() } else { None };
        drop(state);
        home_waker.inspect(Waker::wake_by_ref);
        is_woken
    }
}

impl Wake for Shared {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let mut state = self.state.lock();
        state.is_woken = true;
        let is_parked = state.parked_task.is_some();
        let home_waker = if is_parked { state.home_waker.take() } else { None };
        drop(state);
        home_waker.inspect(Waker::wake_by_ref);
    }
}

impl Drop for InlinePoll {
    fn drop(&mut self) {
        let Some(task) = self.task.take() else { return };
        if self.shared.state.lock().is_woken {
            let runtime = task.runtime.clone();
            let _entered = runtime.enter();
            self.shared.poll_once(task, true);
        } else {
            self.shared.park(task);
        }
    }
}

/// The home thread's guard, which drops the task if its runtime shuts down first.
struct HomeGuard<'a>(&'a Shared);

impl HomeGuard<'_> {
    /// Takes the task once it is woken. `None` if it has ended.
    fn poll_woken(&self, cx: &Context<'_>) -> Poll<Option<Task>> {
        let mut state = self.0.state.lock();
        if state.has_ended || (state.is_woken && state.parked_task.is_some()) {
            state.home_waker = None;
            return Poll::Ready(state.parked_task.take());
        }
        state.home_waker = Some(cx.waker().clone());
        Poll::Pending
    }
}

impl Drop for HomeGuard<'_> {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.has_ended = true;
        let task = state.parked_task.take();
        // Dropping a task can wake it.
        drop(state);
        drop(task);
    }
}

impl fmt::Debug for SharedTask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SharedTask").finish_non_exhaustive()
    }
}

impl fmt::Debug for InlinePoll {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("InlinePoll").finish_non_exhaustive()
    }
}
