//! h2's server.

use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use h2::server::{Builder, Connection, Handshake, SendResponse};
use h2::{Reason, SendStream};
use http::{Request, Response};

use super::pipe::Wire;
use super::{Body, Broken, context, put_fields, record_broken, record_end};
use crate::frame::{self, Frame};
use crate::frame_result::{self, FrameResult, put_text};
use crate::plan::{Plan, Policy};

/// The connection before the preface has arrived, and after.
enum State {
    Shaking(Pin<Box<Handshake<Wire, Bytes>>>),
    Open(Box<Connection<Wire, Bytes>>),
    Dead,
}

pub(crate) struct TheirServer {
    wire: Wire,
    state: State,
    streams: Vec<Stream>,
    plan: Plan,
}

struct Stream {
    id: u32,
    respond: SendResponse<Bytes>,
    /// Keeps h2 from resetting the stream although the response is complete.
    _sent: Option<SendStream<Bytes>>,
    body: Body,
    /// Whether the request is answered: what still arrives is checked, but not reported.
    is_answered: bool,
}

fn builder(plan: &Plan) -> Builder {
    let config = plan.config();
    let mut builder = Builder::new();
    // Flood protection limits do not matter here, and no time passes.
    builder
        .initial_window_size(config.initial_window)
        .max_concurrent_streams(config.max_concurrent_streams)
        .header_table_size(config.header_table_size)
        .max_header_list_size(config.max_header_list)
        .max_local_error_reset_streams(None)
        .max_concurrent_reset_streams(usize::MAX)
        .max_pending_accept_reset_streams(usize::MAX)
        .reset_stream_duration(Duration::MAX)
        .data_frame_budget(usize::MAX);
    builder
}

impl TheirServer {
    pub(crate) fn new(plan: Plan) -> Self {
        let wire = Wire::default();
        let handshake = builder(&plan).handshake(wire.clone());
        let state = State::Shaking(Box::pin(handshake));
        Self { wire, state, streams: Vec::new(), plan }
    }

    pub(crate) fn read(&mut self, frame: &Frame<'_>, gone: &[u32], result: &mut FrameResult) {
        self.feed(frame.bytes, result);
        if result.connection_error.is_none() {
            self.read_stream(frame, result);
        }
        self.wire.take(|written| result.read_output(written, gone));
        result.settle();
        let over = |id: u32| {
            result.stream_error.is_some_and(|(stream, _)| stream == id)
                || result
                    .records()
                    .any(|(what, stream, _)| what == frame_result::RESET && stream == id)
        };
        self.streams.retain(|stream| !over(stream.id));
    }

    /// Gives h2 bytes, and accepts the requests that they complete.
    pub(crate) fn feed(&mut self, bytes: &[u8], result: &mut FrameResult) {
        self.wire.feed(bytes);
        let cx = &mut context();
        if let State::Shaking(handshake) = &mut self.state {
            self.state = match handshake.as_mut().poll(cx) {
                Poll::Ready(Ok(connection)) => State::Open(Box::new(connection)),
                Poll::Ready(Err(_)) => State::Dead,
                Poll::Pending => return,
            };
        }
        let State::Open(connection) = &mut self.state else {
            result.connection_error = Some((1, "the preface"));
            return;
        };
        loop {
            match connection.poll_accept(cx) {
                Poll::Ready(Some(Ok((request, respond)))) => {
                    let stream = accept(request, respond, &self.plan, result);
                    self.streams.push(stream);
                }
                Poll::Ready(Some(Err(error))) => {
                    record_end(&error, result);
                    return;
                }
                Poll::Ready(None) => {
                    result.closed = true;
                    return;
                }
                Poll::Pending => return,
            }
        }
    }

    /// Records what the frame has changed on its stream.
    fn read_stream(&mut self, frame: &Frame<'_>, result: &mut FrameResult) {
        let Some(at) = self.streams.iter().position(|stream| stream.id == frame.stream) else {
            return;
        };
        let stream = &mut self.streams[at];
        if stream.is_answered {
            // Only faults and the end still matter. After either, the stream is dropped.
            let mut unheard = FrameResult::default();
            let broken = stream.body.read(stream.id, &mut unheard).err();
            if let Some(Broken::Failed(code)) = broken {
                result.stream_error.get_or_insert((stream.id, code));
            }
            if broken.is_some() || stream.body.ended {
                self.streams.remove(at);
            }
            return;
        }
        let id = stream.id;
        let had_ended = stream.body.ended;
        let broken = stream.body.read(id, result).err();
        if let Some(broken) = broken {
            record_broken(&broken, id, result);
        } else if had_ended
            && frame.kind == frame::RST_STREAM
            && let Poll::Ready(Ok(_)) = stream.respond.poll_reset(&mut context())
        {
            result.record(frame_result::RESET, id, |_| {});
        }
    }

    /// Acts as the application: responds to a request, or resets its stream.
    pub(crate) fn act(&mut self, id: u32) {
        let Some(at) = self.streams.iter().position(|stream| stream.id == id) else { return };
        match self.plan.policy {
            Policy::Nothing => return,
            Policy::Answer | Policy::Early => {
                let stream = &mut self.streams[at];
                stream._sent = stream.respond.send_response(Response::new(()), true).ok();
                stream.is_answered = true;
                if stream.body.ended {
                    self.streams.remove(at);
                }
            }
            Policy::Reset => {
                self.streams.remove(at).respond.send_reset(Reason::CANCEL);
            }
        }
        if let State::Open(connection) = &mut self.state {
            let _ = connection.poll_closed(&mut context());
        }
        self.wire.take(|_| {});
    }
}

fn accept(
    request: Request<h2::RecvStream>,
    respond: SendResponse<Bytes>,
    plan: &Plan,
    result: &mut FrameResult,
) -> Stream {
    let id = respond.stream_id().as_u32();
    let (head, body) = request.into_parts();
    let body = Body::new(body, plan.holds);
    let host = head.headers.get("host").map(http::HeaderValue::as_bytes);
    let authority = head.uri.authority().map(|authority| authority.as_str().as_bytes());
    let path = head.uri.path_and_query().map_or("", |path| path.as_str());
    result.scheme = head.uri.scheme_str().map(|scheme| scheme.as_bytes().to_vec());
    result.record(
        if body.ended { frame_result::HEAD_END } else { frame_result::HEAD },
        id,
        |out| {
            put_text(out, head.method.as_str().as_bytes());
            put_text(out, authority.or(host).unwrap_or_default());
            put_text(out, path.as_bytes());
            put_fields(out, &head.headers);
        },
    );
    Stream { id, respond, _sent: None, body, is_answered: false }
}
