//! h2's side: its server or its client, on a pipe in memory, polled by hand.

mod client;
mod pipe;
mod server;

use std::task::{Context, Poll, Waker};

use h2::RecvStream;
use http::HeaderMap;

pub(crate) use client::TheirClient;
pub(crate) use pipe::Wire;
pub(crate) use server::TheirServer;

use crate::frame_result::{self, FrameResult, put_text};

/// A context with a no-op waker, because the checker polls whenever there is something new.
pub(crate) fn context() -> Context<'static> {
    Context::from_waker(Waker::noop())
}

/// The body of a message, and whether it has ended.
struct Body {
    stream: RecvStream,
    ended: bool,
    /// Whether received bytes are not returned to the peer's windows.
    holds: bool,
}

/// Why a stream ended early.
enum Broken {
    /// The peer reset the stream, or went away.
    ByPeer,
    /// A protocol error by the peer, with its code.
    Failed(u32),
}

impl From<h2::Error> for Broken {
    fn from(error: h2::Error) -> Self {
        if error.is_remote() {
            return Self::ByPeer;
        }
        Self::Failed(error.reason().map_or(0, u32::from))
    }
}

impl Body {
    fn new(stream: RecvStream, holds: bool) -> Self {
        Self { ended: stream.is_end_stream(), stream, holds }
    }

    /// Records what has arrived.
    fn read(&mut self, id: u32, result: &mut FrameResult) -> Result<(), Broken> {
        if self.ended {
            return Ok(());
        }
        let cx = &mut context();
        loop {
            match self.stream.poll_data(cx) {
                Poll::Ready(Some(Ok(data))) => {
                    if !self.holds {
                        let _ = self.stream.flow_control().release_capacity(data.len());
                    }
                    result.record_body(id, &data);
                }
                Poll::Ready(Some(Err(error))) => return Err(error.into()),
                Poll::Ready(None) => break,
                Poll::Pending => return Ok(()),
            }
        }
        match self.stream.poll_trailers(cx) {
            Poll::Ready(Ok(Some(fields))) => {
                result.record(frame_result::TRAILERS, id, |out| put_fields(out, &fields));
            }
            Poll::Ready(Ok(None)) => result.record(frame_result::END, id, |_| {}),
            Poll::Ready(Err(error)) => return Err(error.into()),
            Poll::Pending => return Ok(()),
        }
        self.ended = true;
        Ok(())
    }
}

/// Records the error with which h2 has ended the connection.
fn record_end(error: &h2::Error, result: &mut FrameResult) {
    if error.is_go_away() && error.is_remote() {
        // The peer has sent GOAWAY with an error, and nothing is open.
        result.closed = true;
    } else {
        result.connection_error = Some((error.reason().map_or(0, u32::from), "h2"));
    }
}

/// Records how a stream ended early.
fn record_broken(broken: &Broken, id: u32, result: &mut FrameResult) {
    match broken {
        Broken::ByPeer => result.record(frame_result::RESET, id, |_| {}),
        Broken::Failed(code) => {
            result.stream_error.get_or_insert((id, *code));
        }
    }
}

fn put_fields(out: &mut Vec<u8>, fields: &HeaderMap) {
    for (name, value) in fields {
        put_text(out, name.as_str().as_bytes());
        put_text(out, value.as_bytes());
    }
}
