//! The calls that a stream makes between two of its items.

use std::panic::resume_unwind;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::task::JoinHandle;

use crate::error::{Error, Result};

/// Runs one step of a stream at a time, on a task that ends when this is dropped.
///
/// A future that the stream kept would make no progress while the stream is not polled. In the
/// middle of authentication, it would then block all other calls of the client that need a token.
#[derive(Debug)]
pub(crate) struct StepTask<T>(Option<JoinHandle<Result<T>>>);

impl<T> Default for StepTask<T> {
    fn default() -> Self {
        Self(None)
    }
}

impl<T: Send + 'static> StepTask<T> {
    /// Polls for the result of the running step. If none is running, `start` makes one.
    pub(crate) fn poll<F>(
        &mut self,
        context: &mut Context<'_>,
        start: impl FnOnce() -> F,
    ) -> Poll<Result<T>>
    where
        F: Future<Output = Result<T>> + Send + 'static,
    {
        let task = self.0.get_or_insert_with(|| tokio::spawn(start()));
        let result = ready!(Pin::new(task).poll(context));
        self.0 = None;
        Poll::Ready(result.unwrap_or_else(|error| match error.try_into_panic() {
            Ok(panic) => resume_unwind(panic),
            Err(_) => Err(Error::stopped()),
        }))
    }
}

impl<T> StepTask<T> {
    /// Cancels the running step, so that the next one has the whole timeout.
    pub(crate) fn cancel(&mut self) {
        if let Some(task) = self.0.take() {
            task.abort();
        }
    }
}

impl<T> Drop for StepTask<T> {
    fn drop(&mut self) {
        self.cancel();
    }
}
