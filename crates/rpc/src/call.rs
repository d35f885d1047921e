//! A call: what identifies it, what it waits for, and the streams that it can become.

pub(crate) mod users;

use api::service::{Kind, Rpc};
use api::{Code, Status};
use http2::StreamId;
use tokio::time::Instant;

use crate::call::users::CredentialsId;
use crate::core_state::CoreState;
use crate::grpc::Head;
#[cfg(feature = "interop")]
use crate::service::interop;
use crate::service::{health, lease, maintenance, range_stream, reflection, watch};
use crate::task::{CancelFlag, CancelOnDrop, Job, TaskStream};

/// How a call ends whose client has cancelled it, or is gone.
pub(crate) const CANCELED: Status = Status::fixed(Code::Canceled, "");

/// Identifies a connection of this core. The generation tells it apart from later connections with the same index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ConnectionKey {
    pub(crate) index: u32,
    pub(crate) generation: u32,
}

/// Identifies a call of this core, which may have ended already.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct CallKey {
    pub(crate) connection: ConnectionKey,
    pub(crate) stream: StreamId,
}

/// A call as a handler sees it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CallInfo {
    pub(crate) key: CallKey,
    pub(crate) rpc: Rpc,
    pub(crate) begun: Instant,
    /// When the client stops waiting.
    pub(crate) deadline: Option<Instant>,
    /// Whether the client wants the stream to end when there is no leader.
    pub(crate) requires_leader: bool,
    /// Whether the call's connection had room only for a small response. A range is then put off if it proves large.
    pub(crate) is_congested: bool,
    /// The credentials with which the call is made.
    pub(crate) credentials: CredentialsId,
}

impl CallInfo {
    pub(crate) fn new(key: CallKey, head: &Head, credentials: CredentialsId, now: Instant) -> Self {
        Self {
            key,
            rpc: head.rpc,
            begun: now,
            deadline: head.timeout.and_then(|timeout| now.checked_add(timeout)),
            requires_leader: head.requires_leader,
            is_congested: false,
            credentials,
        }
    }

    /// Whether the call has one request and one response.
    pub(crate) fn is_unary(&self) -> bool {
        self.rpc.method().kind == Kind::Unary
    }
}

/// What happens next with a call whose request a handler has taken.
#[derive(Debug)]
pub(crate) enum Next {
    /// The response is in [`CoreState::frame`].
    Answer,
    /// The response comes later, through the core.
    Wait,
    /// The call goes on as a stream of responses.
    Stream(CallStream),
    /// A task computes the response.
    Task(CancelOnDrop),
    /// Another thread computes the response.
    Work(CancelFlag),
    /// A worker thread computes the response, when the owner of the call starts the job.
    Job(CancelFlag, Job),
}

/// The progress of a call.
#[derive(Debug)]
pub(crate) enum CallState {
    /// The one request has not arrived in full.
    Request,
    /// Another part of the member works on the request, and its answer comes through the core.
    Waiting,
    /// A task computes the response.
    Task(#[expect(dead_code, reason = "dropping it cancels the task")] CancelOnDrop),
    /// Another thread computes the response.
    Work(#[expect(dead_code, reason = "dropping it cancels the work")] CancelFlag),
    /// Responses are sent as a stream. Some kinds of streams receive requests, too.
    Stream(CallStream),
}

impl CallState {
    /// The state in which a call begins. Calls with many requests are streams from the start.
    pub(crate) fn new(core: &mut CoreState, call: CallKey, rpc: Rpc) -> Self {
        Self::Stream(match rpc {
            Rpc::Watch => CallStream::Watch(watch::WatchStream::new(core.open_watch_stream(call))),
            Rpc::LeaseKeepAlive => CallStream::LeaseKeepAlive(lease::KeepAlive::default()),
            Rpc::ServerReflectionInfo => CallStream::Reflection(reflection::Reflection::default()),
            #[cfg(feature = "interop")]
            Rpc::TestServiceStreamingInputCall | Rpc::TestServiceFullDuplexCall => {
                CallStream::Interop(interop::Duplex::open(core, rpc, call))
            }
            _ => return Self::Request,
        })
    }
}

/// A call with many responses.
#[derive(Debug)]
pub(crate) enum CallStream {
    Watch(watch::WatchStream),
    LeaseKeepAlive(lease::KeepAlive),
    Range(Box<range_stream::RangeStream>),
    Snapshot(maintenance::SnapshotStream),
    HealthWatch(health::HealthWatch),
    Reflection(reflection::Reflection),
    Task(TaskStream),
    #[cfg(feature = "interop")]
    Interop(interop::Duplex),
}

impl CallStream {
    /// Handles a request on a stream that has many. `None` means that this one has no more.
    pub(crate) fn on_request(
        &mut self,
        core: &mut CoreState,
        call: &CallInfo,
        request: &[u8],
    ) -> Option<Result<Next, Status>> {
        match self {
            Self::Watch(watch) => Some(watch::request(core, call, watch.hub_stream, request)),
            Self::LeaseKeepAlive(keep_alive) => {
                keep_alive.open += 1;
                Some(lease::keep_alive(core, call, request))
            }
            Self::Reflection(reflection) => Some(reflection.request(core, request)),
            #[cfg(feature = "interop")]
            Self::Interop(duplex) => {
                duplex.request(request);
                Some(Ok(Next::Wait))
            }
            Self::Range(_) | Self::Snapshot(_) | Self::HealthWatch(_) | Self::Task(_) => None,
        }
    }

    /// Handles the end of the client's requests. Returns whether the call is over.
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

    /// Writes the next response into the core's frame, for streams that produce responses by themselves.
    pub(crate) fn advance(
        &mut self,
        core: &mut CoreState,
        call: CallKey,
    ) -> Result<StreamProgress, Status> {
        Ok(match self {
            Self::Watch(_) | Self::LeaseKeepAlive(_) | Self::Reflection(_) => StreamProgress::Idle,
            Self::Snapshot(snapshot) => {
                snapshot.read_on(core, call);
                StreamProgress::Idle
            }
            Self::Range(range) => range.advance(core, call)?,
            Self::HealthWatch(health) => {
                if health.advance(core)? {
                    StreamProgress::Message
                } else {
                    StreamProgress::Idle
                }
            }
            Self::Task(task) => task.advance(core)?,
            #[cfg(feature = "interop")]
            Self::Interop(duplex) => duplex.advance(core)?,
        })
    }
}

/// The result of [`CallStream::advance`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StreamProgress {
    /// The core's frame contains a response.
    Message,
    /// The core's frame contains the last response.
    LastMessage,
    /// The stream has ended.
    End,
    /// There is nothing to send for now.
    Idle,
    /// The stream has proved too large for its congested connection. It is idle until its owner resumes it.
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
