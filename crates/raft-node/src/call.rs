//! The calls that wait. Tasks use them as futures, threads block on them.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use raft::{Message, MessageType, Ready, Storage};

use crate::error::Error;
use crate::shared::Shared;

/// The key of a call that is in no list of waiters. Real keys start at 1.
const NO_KEY: u64 = 0;

/// A message to be handled by the member. A proposal waits while there is no leader; other messages
/// do not wait.
///
/// Nothing happens before the future is awaited. If it is dropped before it is finished, the call
/// has no effect.
#[must_use = "a proposal does nothing unless it is awaited"]
pub struct Proposal<'a, S: Storage> {
    shared: &'a Shared<S>,
    /// `None` once the member has handled it.
    message: Option<Message>,
    /// The key of its entry in the list of waiting proposals, or [`NO_KEY`].
    waiter_key: u64,
}

/// The next [`Ready`]. It is available when the previous one was passed to
/// [`Node::advance`](crate::Node::advance) and there is work.
///
/// The work is taken only when the future returns it. If the future is dropped before, the work
/// stays for the next call.
#[must_use = "a future does nothing unless it is awaited"]
pub struct NextReady<'a, S: Storage> {
    shared: &'a Shared<S>,
    waiter_key: u64,
}

impl<'a, S: Storage> Proposal<'a, S> {
    pub(crate) const fn new(shared: &'a Shared<S>, message: Message) -> Self {
        Self { shared, message: Some(message), waiter_key: NO_KEY }
    }

    /// Returns the result if it is available. Otherwise registers `waker`, which is woken when it
    /// makes sense to try again.
    fn try_complete(&mut self, waker: Option<&Waker>) -> Option<Result<(), Error>> {
        let mut state = self.shared.lock();
        if state.is_stopped {
            return Some(Err(Error::Stopped));
        }
        let message = self.message.as_ref().expect("not polled after it has returned");
        if message.msg_type == MessageType::Prop && !state.accepts_proposals {
            if let Some(waker) = waker {
                if self.waiter_key == NO_KEY {
                    self.waiter_key = state.new_key();
                }
                state.proposal_waiters.add(self.waiter_key, waker);
            }
            return None;
        }
        let mut message = self.message.take()?;
        if message.msg_type == MessageType::Prop {
            // As in etcd, this member becomes the sender, even if a follower has forwarded the
            // proposal.
            message.from = state.raw.basic_status().id;
        }
        Some(match state.raw.step(message) {
            // Like etcd, ignore messages that only a member itself may send, and responses from
            // outside the configuration.
            Err(raft::Error::StepLocalMsg | raft::Error::StepPeerNotFound) => Ok(()),
            result => result.map_err(Error::from),
        })
    }

    /// Blocks this thread until the member has handled the message.
    ///
    /// # Errors
    /// [`Error::Stopped`], or an error of Raft. After `ProposalDropped` the proposal may be
    /// retried.
    pub fn wait(mut self) -> Result<(), Error> {
        if let Some(result) = self.try_complete(None) {
            return result;
        }
        block_on(&mut self, None).unwrap_or(Err(Error::Stopped))
    }

    /// Like [`wait`](Self::wait), but gives up after `timeout`.
    ///
    /// # Errors
    /// Those of `wait`, and [`Error::DeadlineExceeded`].
    pub fn wait_for(mut self, timeout: Duration) -> Result<(), Error> {
        if let Some(result) = self.try_complete(None) {
            return result;
        }
        block_on(&mut self, Instant::now().checked_add(timeout))
            .unwrap_or(Err(Error::DeadlineExceeded))
    }
}

impl<'a, S: Storage> NextReady<'a, S> {
    pub(crate) const fn new(shared: &'a Shared<S>) -> Self {
        Self { shared, waiter_key: NO_KEY }
    }

    fn try_complete(&mut self, waker: Option<&Waker>) -> Option<Result<Ready, Error>> {
        let mut state = self.shared.lock();
        if state.is_stopped {
            return Some(Err(Error::Stopped));
        }
        if !state.has_ready() {
            if let Some(waker) = waker {
                if self.waiter_key == NO_KEY {
                    self.waiter_key = state.new_key();
                }
                state.ready_waiters.add(self.waiter_key, waker);
            }
            return None;
        }
        let ready = state.raw.ready();
        state.awaits_advance = !state.is_async;
        Some(Ok(ready))
    }

    /// Returns the `Ready` if there is one now. `None` means that there is no work, or that the
    /// previous `Ready` is not acknowledged yet.
    ///
    /// # Errors
    /// [`Error::Stopped`].
    pub fn now(mut self) -> Result<Option<Ready>, Error> {
        self.try_complete(None).transpose()
    }

    /// Blocks this thread until there is work.
    ///
    /// # Errors
    /// [`Error::Stopped`].
    pub fn wait(mut self) -> Result<Ready, Error> {
        if let Some(result) = self.try_complete(None) {
            return result;
        }
        block_on(&mut self, None).unwrap_or(Err(Error::Stopped))
    }

    /// Like [`wait`](Self::wait), but gives up after `timeout`.
    ///
    /// # Errors
    /// Those of `wait`, and [`Error::DeadlineExceeded`].
    pub fn wait_for(mut self, timeout: Duration) -> Result<Ready, Error> {
        if let Some(result) = self.try_complete(None) {
            return result;
        }
        block_on(&mut self, Instant::now().checked_add(timeout))
            .unwrap_or(Err(Error::DeadlineExceeded))
    }
}

fn to_poll<T>(output: Option<T>) -> Poll<T> {
    output.map_or(Poll::Pending, Poll::Ready)
}

impl<S: Storage> Future for Proposal<'_, S> {
    type Output = Result<(), Error>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        to_poll(self.try_complete(Some(context.waker())))
    }
}

impl<S: Storage> Future for NextReady<'_, S> {
    type Output = Result<Ready, Error>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        to_poll(self.try_complete(Some(context.waker())))
    }
}

impl<S: Storage> Drop for Proposal<'_, S> {
    fn drop(&mut self) {
        if self.waiter_key != NO_KEY {
            self.shared.lock().proposal_waiters.remove(self.waiter_key);
        }
    }
}

impl<S: Storage> Drop for NextReady<'_, S> {
    fn drop(&mut self) {
        if self.waiter_key != NO_KEY {
            self.shared.lock().ready_waiters.remove(self.waiter_key);
        }
    }
}

impl<S: Storage> fmt::Debug for Proposal<'_, S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Proposal").field("message", &self.message).finish_non_exhaustive()
    }
}

impl<S: Storage> fmt::Debug for NextReady<'_, S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NextReady").finish_non_exhaustive()
    }
}

/// A waker that unparks a thread.
struct ThreadWaker(Thread);

impl Wake for ThreadWaker {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.0.unpark();
    }
}

/// Polls a future on this thread until it is ready. Returns `None` if the deadline passes first.
fn block_on<F: Future + Unpin>(future: &mut F, deadline: Option<Instant>) -> Option<F::Output> {
    let waker = Waker::from(Arc::new(ThreadWaker(thread::current())));
    let mut context = Context::from_waker(&waker);
    loop {
        if let Poll::Ready(output) = Pin::new(&mut *future).poll(&mut context) {
            return Some(output);
        }
        // The thread may also wake spuriously, and then polls again.
        match deadline {
            None => thread::park(),
            Some(deadline) => {
                let remaining = deadline.checked_duration_since(Instant::now())?;
                if remaining.is_zero() {
                    return None;
                }
                thread::park_timeout(remaining);
            }
        }
    }
}
