//! `grpc.testing.TestService`, with which implementations of gRPC test each other; only in builds
//! for tests.
//!
//! Its calls use the same connections, headers, frames, windows and statuses as those of etcd.
//! Calls with many requests are handled by a task each.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use api::grpc_testing as pb;
use api::service::Rpc;
use api::{Code, Status, json};
use http2::{Field, HeaderList};
use tokio::sync::mpsc;

use super::spawn::{self, ResponseSender, TaskStream};
use super::{CallStream, Next, Result, StreamProgress, decode, write_response};
use crate::call::{CallInfo, CallKey};
use crate::reactor_state::ReactorState;

const INITIAL: &str = "x-grpc-test-echo-initial";
const TRAILING: &str = "x-grpc-test-echo-trailing-bin";

/// Metadata that the response must echo: a string in its headers, and bytes in its trailers.
#[derive(Clone, Debug, Default)]
pub(crate) struct Echo {
    initial: Option<Vec<u8>>,
    /// As base64.
    trailing: Option<String>,
}

impl Echo {
    /// Reads from the headers of a request what the response must repeat.
    pub(crate) fn of(head: &HeaderList) -> Self {
        let trailing = head.find(TRAILING).and_then(|value| {
            let mut bytes = Vec::new();
            json::decode_base64(std::str::from_utf8(value).ok()?, &mut bytes)?;
            let mut text = String::new();
            json::encode_base64(&bytes, &mut text);
            // grpc-go sends base64 without padding.
            Some(text.trim_end_matches('=').to_owned())
        });
        Self { initial: head.find(INITIAL).map(<[u8]>::to_vec), trailing }
    }

    /// Adds the text to the fields of the response's headers.
    pub(crate) fn head<'a>(&'a self, fields: &[Field<'a>]) -> Vec<Field<'a>> {
        let initial = self.initial.iter().map(|value| Field::literal(INITIAL, value));
        fields.iter().copied().chain(initial).collect()
    }

    /// Adds the bytes to the fields of the response's trailers.
    pub(crate) fn trailers<'a>(&'a self, fields: &[Field<'a>]) -> Vec<Field<'a>> {
        let trailing = self.trailing.iter().map(|value| Field::literal(TRAILING, value.as_bytes()));
        fields.iter().copied().chain(trailing).collect()
    }
}

pub(crate) fn empty_call(reactor: &mut ReactorState, request: &[u8]) -> Result<Next> {
    let request: pb::Empty = decode(request)?;
    write_response(reactor, &request)
}

pub(crate) fn unary_call(reactor: &mut ReactorState, request: &[u8]) -> Result<Next> {
    let request: pb::SimpleRequest = decode(request)?;
    echo_status(request.response_status)?;
    let payload = Some(payload(request.response_size)?);
    let id = request.fill_server_id.then(|| format!("{:x}", reactor.link.state.member_id));
    write_response(reactor, &pb::SimpleResponse { payload, server_id: id.unwrap_or_default() })
}

pub(crate) fn streaming_output_call(
    reactor: &ReactorState,
    call: &CallInfo,
    request: &[u8],
) -> Result<Next> {
    let request: pb::StreamingOutputCallRequest = decode(request)?;
    let responses = spawn::messages(reactor, call.key, move |messages| async move {
        if let Err(status) = respond(request, &messages).await {
            messages.fail(status).await;
        }
    });
    Ok(Next::Stream(CallStream::Task(responses)))
}

/// An RPC with many requests.
#[derive(Debug)]
pub(crate) struct Duplex {
    /// Passes the requests to the task; `None` once there are no more.
    requests: Option<mpsc::UnboundedSender<Vec<u8>>>,
    /// The number of requests that the task has not taken yet.
    waiting: Arc<AtomicUsize>,
    responses: TaskStream,
}

/// A task's end of a [`Duplex`].
struct Requests {
    receiver: mpsc::UnboundedReceiver<Vec<u8>>,
    waiting: Arc<AtomicUsize>,
    messages: ResponseSender,
}

impl Duplex {
    /// Starts the task for a `FullDuplexCall` or `StreamingInputCall`.
    pub(crate) fn open(reactor: &ReactorState, rpc: Rpc, call: CallKey) -> Self {
        let (requests, receiver) = mpsc::unbounded_channel();
        let waiting = Arc::new(AtomicUsize::new(0));
        let task_waiting = Arc::clone(&waiting);
        let responses = spawn::messages(reactor, call, move |messages| async move {
            let mut requests = Requests { receiver, waiting: task_waiting, messages };
            let result = if rpc == Rpc::TestServiceStreamingInputCall {
                requests.count().await
            } else {
                requests.serve_requests().await
            };
            if let Err(status) = result {
                requests.messages.fail(status).await;
            }
        });
        Self { requests: Some(requests), waiting, responses }
    }

    /// Passes a request to the task.
    pub(crate) fn request(&self, message: &[u8]) {
        if let Some(requests) = &self.requests {
            self.waiting.fetch_add(1, Ordering::Relaxed);
            // An error means that the task has ended, which its responses report.
            let _ = requests.send(message.to_vec());
        }
    }

    /// Notifies the task that there are no more requests.
    pub(crate) fn on_half_close(&mut self) {
        self.requests = None;
    }

    /// Whether requests wait for the task, so that the client must wait, too.
    pub(crate) fn is_backlogged(&self) -> bool {
        self.waiting.load(Ordering::Relaxed) > 0
    }

    /// Puts the next response into the reactor's frame, if there is one.
    pub(crate) fn advance(&mut self, reactor: &mut ReactorState) -> Result<StreamProgress> {
        self.responses.advance(reactor)
    }
}

impl Requests {
    async fn next<M: prost::Message + Default>(&mut self) -> Option<Result<M>> {
        let request = self.receiver.recv().await?;
        if self.waiting.fetch_sub(1, Ordering::Relaxed) == 1 {
            self.messages.wake_stream();
        }
        Some(decode(&request))
    }

    async fn count(&mut self) -> Result<()> {
        let mut sum = 0_usize;
        while let Some(request) = self.next::<pb::StreamingInputCallRequest>().await {
            sum += request?.payload.map_or(0, |payload| payload.body.len());
        }
        let aggregated_payload_size = i32::try_from(sum).unwrap_or(i32::MAX);
        self.messages.send(&pb::StreamingInputCallResponse { aggregated_payload_size }).await;
        Ok(())
    }

    async fn serve_requests(&mut self) -> Result<()> {
        while let Some(request) = self.next::<pb::StreamingOutputCallRequest>().await {
            let mut request = request?;
            echo_status(request.response_status.take())?;
            respond(request, &self.messages).await?;
        }
        Ok(())
    }
}

async fn respond(request: pb::StreamingOutputCallRequest, messages: &ResponseSender) -> Result<()> {
    for requested in request.response_parameters {
        let interval = u64::try_from(requested.interval_us).unwrap_or(0);
        if interval > 0 {
            tokio::time::sleep(Duration::from_micros(interval)).await;
        }
        let payload = Some(payload(requested.size)?);
        messages.send(&pb::StreamingOutputCallResponse { payload }).await;
    }
    Ok(())
}

fn payload(size: i32) -> Result<pb::Payload> {
    match usize::try_from(size) {
        Ok(size) if size <= api::frame::MESSAGE_BYTES_MAX / 4 => {
            Ok(pb::Payload { body: vec![0; size].into() })
        }
        _ => Err(Status::fixed(Code::InvalidArgument, "requested a response of invalid length")),
    }
}

fn echo_status(requested: Option<pb::EchoStatus>) -> Result<()> {
    let Some(requested) = requested.filter(|requested| requested.code != 0) else { return Ok(()) };
    let code = Code::ALL.into_iter().find(|code| *code as i32 == requested.code);
    Err(Status::new(code.unwrap_or(Code::Unknown), requested.message))
}
