//! Calls whose responses are computed by a task or on a worker thread.

use api::Status;
use bytes::Bytes;
use tokio::sync::mpsc;

use super::{CallStream, Next, StreamProgress, unary_too_large};
use crate::call::{CallInfo, CallKey};
use crate::message::Frame;
use crate::reactor_state::ReactorState;
use crate::task::internal_client::InternalClient;
use crate::task::{CancelOnDrop, Cancelled, Job, ResponseBudget, TaskMessage};

/// Passes the responses of a streaming call from its task to the reactor.
#[derive(Debug)]
pub(crate) struct ResponseSender {
    frames: mpsc::Sender<Result<Frame, Status>>,
    to_reactor: mpsc::UnboundedSender<TaskMessage>,
    call: CallKey,
}

impl ResponseSender {
    /// Makes the reactor check whether the stream can continue.
    #[cfg(feature = "interop")]
    pub(crate) fn wake_stream(&self) {
        let _ = self.to_reactor.send(TaskMessage::StreamReady(self.call));
    }

    /// Ends the RPC with an error.
    pub(crate) async fn fail(&self, status: Status) {
        let _ = self.frames.send(Err(status)).await;
    }

    /// Sends a response as soon as there is capacity for it. Returns whether the RPC still exists.
    pub(crate) async fn send(&self, message: &impl prost::Message) -> bool {
        let sent = self.frames.send(frame(message)).await.is_ok();
        let _ = self.to_reactor.send(TaskMessage::StreamReady(self.call));
        sent
    }
}

/// The responses of a streaming call, at the connection's end.
#[derive(Debug)]
pub(crate) struct TaskStream {
    frames: mpsc::Receiver<Result<Frame, Status>>,
    #[expect(dead_code, reason = "held only for its `Drop`")]
    cancel: CancelOnDrop,
}

impl TaskStream {
    /// Puts the next response into the reactor's frame, if there is one.
    pub(crate) fn advance(&mut self, reactor: &mut ReactorState) -> Result<StreamProgress, Status> {
        match self.frames.try_recv() {
            Ok(frame) => {
                reactor.frame = frame?;
                Ok(StreamProgress::Message)
            }
            Err(mpsc::error::TryRecvError::Empty) => Ok(StreamProgress::Idle),
            Err(mpsc::error::TryRecvError::Disconnected) => Ok(StreamProgress::End),
        }
    }
}

/// Computes a response on a worker thread, so that this reactor's other connections need not wait;
/// see [`Job::new`].
pub(crate) fn blocking(
    reactor: &ReactorState,
    call: &CallInfo,
    request: Bytes,
    job: impl FnOnce(&mut Frame, &ResponseBudget) -> Result<(), Status> + Send + 'static,
) -> Next {
    let memory = reactor.link.state.range_memory.clone();
    let (flag, job) = Job::new(reactor.tasks.to_reactor.clone(), *call, request, memory, job);
    Next::Job(flag, job)
}

/// Starts a task that computes the response of a unary call.
pub(crate) fn unary<M: prost::Message, F>(
    reactor: &ReactorState,
    call: &CallInfo,
    job: impl FnOnce(InternalClient, Cancelled) -> F,
) -> Next
where
    F: Future<Output = Result<M, Status>> + Send + 'static,
{
    let (cancel, cancelled) = CancelOnDrop::new();
    let client =
        reactor.tasks.client.for_call(call.key, reactor.users.credentials(call.credentials));
    let to_reactor = reactor.tasks.to_reactor.clone();
    let call = call.key;
    let work = job(client, cancelled);
    tokio::spawn(async move {
        let result = work.await.and_then(|message| frame(&message));
        let _ = to_reactor.send(TaskMessage::TaskResult(call, result));
    });
    Next::Task(cancel)
}

/// Starts a task that produces the responses of a streaming call. The task is dropped when the call
/// ends.
pub(crate) fn stream<F>(
    reactor: &ReactorState,
    call: &CallInfo,
    job: impl FnOnce(InternalClient, ResponseSender) -> F,
) -> Next
where
    F: Future<Output = ()> + Send + 'static,
{
    let client =
        reactor.tasks.client.for_call(call.key, reactor.users.credentials(call.credentials));
    Next::Stream(CallStream::Task(messages(reactor, call.key, |messages| job(client, messages))))
}

/// As [`stream`], for a task that makes no internal calls.
pub(crate) fn messages<F>(
    reactor: &ReactorState,
    call: CallKey,
    job: impl FnOnce(ResponseSender) -> F,
) -> TaskStream
where
    F: Future<Output = ()> + Send + 'static,
{
    let (cancel, mut cancelled) = CancelOnDrop::new();
    let (frames, receiver) = mpsc::channel(knobs::BUFFERED_RESPONSES_MAX.get());
    let to_reactor = reactor.tasks.to_reactor.clone();
    let work = job(ResponseSender { frames, to_reactor: to_reactor.clone(), call });
    tokio::spawn(async move {
        tokio::select! {
            () = work => {}
            () = cancelled.wait() => {}
        }
        let _ = to_reactor.send(TaskMessage::StreamReady(call));
    });
    TaskStream { frames: receiver, cancel }
}

fn frame(message: &impl prost::Message) -> Result<Frame, Status> {
    let mut frame = Frame::default();
    frame.set_message(message).map_err(unary_too_large)?;
    Ok(frame)
}
