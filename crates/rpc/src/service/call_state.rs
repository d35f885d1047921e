//! What an RPC waits for after its handler, and the streams that it can become.

use api::Status;
use api::service::Rpc;

#[cfg(feature = "interop")]
use super::interop;
use super::keep_alive::{KeepAlive, KeepAliveResult};
use super::spawn::TaskStream;
use super::{health, maintenance, range_stream, reflection, watch};
use crate::call::{CallInfo, CallKey};
use crate::observe::Stage;
use crate::reactor_state::ReactorState;
use crate::task::{CancelFlag, CancelOnDrop, Job};

/// What happens next with an RPC whose request a handler has taken.
#[derive(Debug)]
pub(crate) enum Next {
    /// The response is in [`ReactorState::frame`].
    Respond,
    /// The response comes later, through the reactor.
    Wait,
    /// The keep-alive at this position of a LeaseKeepAlive stream has its result.
    KeepAliveDone(u64, KeepAliveResult),
    /// A LeaseKeepAlive stream that has paused may start further keep-alives.
    Resumed,
    /// The member has caught up for the requests that a watch stream holds.
    CaughtUp,
    /// The RPC goes on as a stream of responses.
    Stream(CallStream),
    /// A task computes the response.
    Task(CancelOnDrop),
    /// Another thread computes the response.
    Worker(CancelFlag),
    /// A worker thread computes the response, when the owner of the RPC starts the job.
    Job(CancelFlag, Job),
}

/// The progress of an RPC.
#[derive(Debug)]
pub(crate) enum CallState {
    /// The one request has not arrived in full.
    Request,
    /// Another part of the member works on the request, and its response comes through the reactor.
    Waiting,
    /// A task computes the response.
    Task(#[expect(dead_code, reason = "dropping it cancels the task")] CancelOnDrop),
    /// Another thread computes the response.
    Worker(#[expect(dead_code, reason = "dropping it cancels the work")] CancelFlag),
    /// Responses are sent as a stream. Some kinds of streams receive requests, too.
    Stream(CallStream),
}

impl CallState {
    /// The state in which a call begins. Client-streaming RPCs are streams from the start.
    pub(crate) fn new(reactor: &mut ReactorState, call: CallKey, rpc: Rpc) -> Self {
        Self::Stream(match rpc {
            Rpc::Watch => {
                CallStream::Watch(watch::WatchStream::new(reactor.pending.watches.open(call)))
            }
            Rpc::LeaseKeepAlive => CallStream::LeaseKeepAlive(KeepAlive::default()),
            Rpc::ServerReflectionInfo => CallStream::Reflection(reflection::Reflection::default()),
            #[cfg(feature = "interop")]
            Rpc::TestServiceStreamingInputCall | Rpc::TestServiceFullDuplexCall => {
                CallStream::Interop(interop::Duplex::open(reactor, rpc, call))
            }
            _ => return Self::Request,
        })
    }

    /// The RPC's progress, for the observer.
    #[inline]
    pub(crate) fn stage(&self) -> Stage {
        match self {
            Self::Request => Stage::Opened,
            Self::Waiting | Self::Worker(_) => Stage::Waiting,
            Self::Task(_) | Self::Stream(_) => Stage::Running,
        }
    }
}

/// An RPC with streaming responses.
#[derive(Debug)]
pub(crate) enum CallStream {
    Watch(watch::WatchStream),
    LeaseKeepAlive(KeepAlive),
    Range(Box<range_stream::RangeStream>),
    Snapshot(maintenance::SnapshotStream),
    HealthWatch(health::HealthWatch),
    Reflection(reflection::Reflection),
    Task(TaskStream),
    #[cfg(feature = "interop")]
    Interop(interop::Duplex),
}

impl CallStream {
    /// Handles a request on a client-streaming RPC. Returns `None` if this kind of stream accepts
    /// no further requests.
    pub(crate) fn on_request(
        &mut self,
        reactor: &mut ReactorState,
        call: &CallInfo,
        request: &[u8],
    ) -> Option<Result<Next, Status>> {
        match self {
            Self::Watch(watch) => Some(watch.request(reactor, call, request)),
            Self::LeaseKeepAlive(keep_alive) => Some(keep_alive.request(reactor, call, request)),
            Self::Reflection(reflection) => Some(reflection.request(reactor, request)),
            #[cfg(feature = "interop")]
            Self::Interop(duplex) => {
                duplex.request(request);
                Some(Ok(Next::Wait))
            }
            Self::Range(_) | Self::Snapshot(_) | Self::HealthWatch(_) | Self::Task(_) => None,
        }
    }

    /// Handles the end of the client's requests. Returns whether the RPC is over.
    pub(crate) fn on_half_close(&mut self) -> bool {
        match self {
            Self::LeaseKeepAlive(keep_alive) => keep_alive.on_half_close(),
            Self::Reflection(_) => true,
            #[cfg(feature = "interop")]
            Self::Interop(duplex) => {
                duplex.on_half_close();
                false
            }
            // A watch stream stays open when its client has sent the last request.
            _ => false,
        }
    }

    /// Writes the next response into the reactor's frame, for streams that produce responses by
    /// themselves.
    pub(crate) fn advance(
        &mut self,
        reactor: &mut ReactorState,
        call: CallKey,
    ) -> Result<StreamProgress, Status> {
        Ok(match self {
            Self::Watch(_) | Self::LeaseKeepAlive(_) | Self::Reflection(_) => StreamProgress::Idle,
            Self::Snapshot(snapshot) => {
                snapshot.read_next(reactor, call);
                StreamProgress::Idle
            }
            Self::Range(range) => range.advance(reactor, call)?,
            Self::HealthWatch(health) => {
                if health.advance(reactor)? {
                    StreamProgress::Message
                } else {
                    StreamProgress::Idle
                }
            }
            Self::Task(task) => task.advance(reactor)?,
            #[cfg(feature = "interop")]
            Self::Interop(duplex) => duplex.advance(reactor)?,
        })
    }
}

/// The result of [`CallStream::advance`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StreamProgress {
    /// The reactor's frame contains a response.
    Message,
    /// The reactor's frame contains the last response.
    LastMessage,
    /// The stream has ended.
    End,
    /// There is nothing to send for now.
    Idle,
    /// The stream has turned out too large for its congested connection. It is idle until its owner
    /// resumes it.
    Paused,
}

impl StreamProgress {
    /// Whether there is a response to send.
    pub(crate) fn has_message(self) -> bool {
        matches!(self, Self::Message | Self::LastMessage)
    }

    /// Whether the stream has ended.
    pub(crate) fn is_last(self) -> bool {
        matches!(self, Self::LastMessage | Self::End)
    }
}
