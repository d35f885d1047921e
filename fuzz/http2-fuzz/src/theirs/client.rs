//! h2's client, with some requests open.

use std::future::Future as _;
use std::pin::{Pin, pin};
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use h2::SendStream;
use h2::client::{Builder, Connection, ResponseFuture, SendRequest};
use http::Request;

use super::pipe::Wire;
use super::{Body, Broken, context, put_fields, record_broken, record_end};
use crate::frame::Frame;
use crate::frame_result::{self, FrameResult, put_text};
use crate::plan::{Plan, REQUESTS};

pub(crate) struct TheirClient {
    wire: Wire,
    connection: Connection<Wire, Bytes>,
    /// Keeps the connection open, as there may be more requests.
    _more: SendRequest<Bytes>,
    calls: Vec<Call>,
    holds: bool,
}

struct Call {
    id: u32,
    answer: Answer,
    /// Keeps h2 from resetting a request that is not complete.
    _send: SendStream<Bytes>,
}

enum Answer {
    Head(ResponseFuture),
    Body(Body),
}

fn builder(plan: &Plan) -> Builder {
    let config = plan.config();
    let mut builder = Builder::new();
    builder
        .enable_push(false)
        .initial_window_size(config.initial_window)
        .header_table_size(config.header_table_size)
        .max_header_list_size(config.max_header_list)
        .max_local_error_reset_streams(None)
        .max_concurrent_reset_streams(usize::MAX)
        .reset_stream_duration(Duration::MAX)
        .data_frame_budget(usize::MAX);
    builder
}

impl TheirClient {
    pub(crate) fn new(plan: Plan) -> Self {
        let wire = Wire::default();
        let cx = &mut context();
        let handshake = pin!(builder(&plan).handshake::<_, Bytes>(wire.clone()));
        let Poll::Ready(Ok((mut more, mut connection))) = handshake.poll(cx) else {
            panic!("h2's client waits for nothing before it speaks");
        };
        let mut calls = Vec::new();
        for number in 0..REQUESTS {
            assert!(more.poll_ready(cx).is_ready(), "there is room at first");
            let request = Request::post("http://a/b").body(()).expect("a good request");
            let end = plan.is_complete(number);
            let (answer, send) = more.send_request(request, end).expect("there is room at first");
            let id = send.stream_id().as_u32();
            calls.push(Call { id, answer: Answer::Head(answer), _send: send });
            // Until the connection is polled, the request is only queued.
            let _ = Pin::new(&mut connection).poll(cx);
        }
        wire.take(|_| {});
        Self { wire, connection, _more: more, calls, holds: plan.holds }
    }

    pub(crate) fn read(&mut self, frame: &Frame<'_>, gone: &[u32], result: &mut FrameResult) {
        self.feed(frame.bytes, result);
        self.wire.take(|written| result.read_output(written, gone));
        if result.connection_error.is_none() {
            let mut over = Vec::new();
            for call in &mut self.calls {
                // GOAWAY concerns all calls, other frames only one.
                if frame.stream != 0 && frame.stream != call.id {
                    continue;
                }
                match call.read(self.holds, result) {
                    Ok(true) => over.push(call.id),
                    Ok(false) => {}
                    Err(broken) => {
                        record_broken(&broken, call.id, result);
                        over.push(call.id);
                    }
                }
            }
            if let Some((id, _)) = result.stream_error {
                over.push(id);
            }
            self.calls.retain(|call| !over.contains(&call.id));
            if !result.closed {
                // Here h2 reports the calls that were given up, which is already known.
                let mut unheard = FrameResult::default();
                self.feed(&[], &mut unheard);
                result.closed |= unheard.closed;
                self.wire.take(|_| {});
            }
        }
        result.settle();
    }

    pub(crate) fn feed(&mut self, bytes: &[u8], result: &mut FrameResult) {
        self.wire.feed(bytes);
        match Pin::new(&mut self.connection).poll(&mut context()) {
            Poll::Ready(Ok(())) => result.closed = true,
            Poll::Ready(Err(error)) => record_end(&error, result),
            Poll::Pending => {}
        }
    }
}

impl Call {
    /// Records what has arrived. Returns whether the response is complete.
    fn read(&mut self, holds: bool, result: &mut FrameResult) -> Result<bool, Broken> {
        if let Answer::Head(answer) = &mut self.answer {
            let Poll::Ready(answer) = Pin::new(answer).poll(&mut context()) else {
                return Ok(false);
            };
            let (head, body) = answer?.into_parts();
            let body = Body::new(body, holds);
            result.record(
                if body.ended { frame_result::HEAD_END } else { frame_result::HEAD },
                self.id,
                |out| {
                    put_text(out, head.status.as_str().as_bytes());
                    put_fields(out, &head.headers);
                },
            );
            self.answer = Answer::Body(body);
        }
        let Answer::Body(body) = &mut self.answer else { return Ok(false) };
        body.read(self.id, result)?;
        Ok(body.ended)
    }
}
