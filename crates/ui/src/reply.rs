//! Responses: buffered ones, and streams that a task writes while the web UI reads them.

use std::io;

use bytes::Bytes;
use futures_util::{TryStreamExt as _, stream};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::Frame;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use serde_json::{Value, json};
use tokio::sync::{OwnedSemaphorePermit, mpsc};

use crate::error::Error;

pub(crate) const BINARY: &str = "application/octet-stream";
pub(crate) const JSON: &str = "application/json";
pub(crate) const JSON_LINES: &str = "application/x-ndjson";

/// The number of chunks that a stream buffers before it applies backpressure.
const QUEUED_MAX: usize = 4;

type Body = UnsyncBoxBody<Bytes, io::Error>;
pub(crate) type Response = hyper::Response<Body>;

fn response(content_type: &'static str, body: Body) -> Response {
    let mut response = Response::new(body);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

pub(crate) fn buffered(content_type: &'static str, body: Bytes) -> Response {
    response(content_type, Full::new(body).map_err(|never| match never {}).boxed_unsync())
}

pub(crate) fn json(value: &Value) -> Response {
    buffered(JSON, value.to_string().into())
}

pub(crate) fn error(error: &Error) -> Response {
    let mut response = json(&json!({ "error": error }));
    *response.status_mut() = error.code.status();
    response
}

/// Returns a response whose body is what is written to the sink. It ends when the sink is dropped.
pub(crate) fn streamed(
    content_type: &'static str,
    permit: OwnedSemaphorePermit,
) -> (Sink, Response) {
    let (sender, mut receiver) = mpsc::channel(QUEUED_MAX);
    let frames = stream::poll_fn(move |context| receiver.poll_recv(context)).map_ok(Frame::data);
    (
        Sink { sender, _permit: permit },
        response(content_type, StreamBody::new(frames).boxed_unsync()),
    )
}

/// The writing end of a streamed response. Writes are dropped once the web UI has closed the
/// stream.
pub(crate) struct Sink {
    sender: mpsc::Sender<io::Result<Bytes>>,
    _permit: OwnedSemaphorePermit,
}

impl Sink {
    /// Sends bytes, and waits while the web UI is behind.
    pub(crate) async fn write(&self, bytes: impl Into<Bytes>) {
        let _ = self.sender.send(Ok(bytes.into())).await;
    }

    /// Sends a line of JSON, and waits while the web UI is behind.
    pub(crate) async fn line(&self, line: Value) {
        self.write(format!("{line}\n")).await;
    }

    /// Sends a line of JSON unless the web UI is behind.
    pub(crate) fn try_send_line(&self, line: &Value) {
        let _ = self.sender.try_send(Ok(format!("{line}\n").into()));
    }

    /// Runs `work` until it ends or the web UI closes the stream. Its error becomes the last line.
    pub(crate) async fn run(&self, work: impl Future<Output = Result<(), Error>>) {
        if let Some(Err(error)) = self.while_open(work).await {
            self.line(json!({ "type": "error", "error": error })).await;
        }
    }

    /// Like [`Self::run`], but an error breaks the connection, so that the web UI does not save
    /// half a file.
    pub(crate) async fn run_download(&self, work: impl Future<Output = Result<(), Error>>) {
        if let Some(Err(error)) = self.while_open(work).await {
            let _ = self.sender.send(Err(io::Error::other(error.message))).await;
        }
    }

    async fn while_open<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            result = work => Some(result),
            () = self.sender.closed() => None,
        }
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }
}
