//! HTTP response bodies: complete, chunked, or streamed line by line.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

use api::json;
use api::schema::Message;
use api::wire::DecodeError;
use api::{Code, Status};
use bytes::Bytes;
use http_body_util::Full;
use hyper::body::{Body as HttpBody, Frame, SizeHint};

use crate::task::internal_client::Responses;

/// The body of an HTTP response.
#[derive(Debug)]
pub(crate) enum Body {
    /// The body is complete.
    Full(Full<Bytes>),
    /// The body is produced line by line.
    Lines(Box<Lines>),
    /// The body is one large JSON document, encoded in chunks. `must_yield` is set after each
    /// chunk.
    Parts { parts: Box<json::Parts>, must_yield: bool },
}

impl Default for Body {
    fn default() -> Self {
        Self::Full(Full::default())
    }
}

impl Body {
    /// The memory held for chunks that are not encoded yet.
    pub(crate) fn unconverted_bytes(&self) -> usize {
        match self {
            Self::Parts { parts, .. } => parts.unconverted_bytes(),
            Self::Full(_) | Self::Lines(_) => 0,
        }
    }

    /// Joins the chunks of a body, for a receiver that needs one buffer.
    pub(crate) fn joined(self) -> Self {
        match self {
            Self::Parts { parts, .. } => {
                parts.collect::<Result<String, _>>().unwrap_or_else(decode_error_line).into()
            }
            other => other,
        }
    }
}

impl<B: Into<Bytes>> From<B> for Body {
    fn from(bytes: B) -> Self {
        Self::Full(Full::new(bytes.into()))
    }
}

impl HttpBody for Body {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        match self.get_mut() {
            Self::Full(full) => Pin::new(full).poll_frame(cx),
            Self::Lines(lines) => lines.poll_line(cx).map(|line| Some(Ok(Frame::data(line?)))),
            Self::Parts { parts, must_yield } => {
                // Yield to the reactor's other connections between chunks.
                if std::mem::take(must_yield) {
                    cx.waker().wake_by_ref();
                    return Poll::Pending;
                }
                *must_yield = true;
                // Only a corrupted record is an error. The status has been sent, so the truncated
                // body is followed by the cause.
                let part = parts.next().map(|part| {
                    part.unwrap_or_else(|error| format!("\n{}", decode_error_line(error)))
                });
                Poll::Ready(part.map(|part| Ok(Frame::data(part.into()))))
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Full(full) => full.is_end_stream(),
            Self::Lines(_) | Self::Parts { .. } => false,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Full(full) => full.size_hint(),
            Self::Lines(_) | Self::Parts { .. } => SizeHint::default(),
        }
    }
}

/// A stream of responses as lines of JSON. Dropping it cancels the call.
#[derive(Debug)]
pub(crate) struct Lines {
    response_type: &'static Message,
    first_response: Option<Bytes>,
    responses: Responses,
    is_finished: bool,
    /// The task that sends the requests at the same time.
    #[expect(dead_code, reason = "dropping it cancels the task")]
    request_task: Option<AbortOnDrop>,
}

impl Lines {
    pub(super) fn new(
        response_type: &'static Message,
        first: Bytes,
        responses: Responses,
        requests: Option<AbortOnDrop>,
    ) -> Self {
        Self {
            response_type,
            first_response: Some(first),
            responses,
            is_finished: false,
            request_task: requests,
        }
    }

    /// The body for a call that has ended without a response.
    pub(super) fn empty(response_type: &'static Message, responses: Responses) -> Self {
        Self {
            response_type,
            first_response: None,
            responses,
            is_finished: true,
            request_task: None,
        }
    }

    pub(super) fn poll_line(&mut self, cx: &mut Context<'_>) -> Poll<Option<Bytes>> {
        if self.is_finished {
            return Poll::Ready(None);
        }
        let response = match self.first_response.take() {
            Some(first) => Some(Ok(first)),
            None => std::task::ready!(self.responses.poll_next(cx)),
        };
        Poll::Ready(match response {
            Some(Ok(response)) => Some(self.line(&response)),
            Some(Err(status)) => {
                self.is_finished = true;
                Some(error_line(&status).into())
            }
            None => {
                self.is_finished = true;
                None
            }
        })
    }

    fn line(&mut self, response: &[u8]) -> Bytes {
        let mut line = String::from("{\"result\":");
        match json::encode(self.response_type, response, true, &mut line) {
            Ok(()) => {
                line.push_str("}\n");
                line.into()
            }
            Err(error) => {
                self.is_finished = true;
                decode_error_line(error).into()
            }
        }
    }
}

/// The last line of a stream that ends with an error.
pub(crate) fn error_line(status: &Status) -> String {
    let mut line = String::from("{\"error\":");
    json::encode_status(status, true, &mut line);
    line.push_str("}\n");
    line
}

/// The last line of a body whose message cannot be converted.
fn decode_error_line(error: DecodeError) -> String {
    error_line(&Status::new(Code::Internal, error.to_string()))
}

/// Aborts the task when this is dropped.
#[derive(Debug)]
pub(crate) struct AbortOnDrop(pub(crate) tokio::task::JoinHandle<()>);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;

    use super::*;

    /// A list with the key `a`, and then the key-value pair `last`, in two chunks.
    fn list(last: &'static [u8]) -> Body {
        let response_type = api::schema::route("/v3/kv/range").expect("a route").output;
        let chunks = [Bytes::from_static(b"\x12\x03\x0a\x01a"), Bytes::from_static(last)];
        let parts = Box::new(json::Parts::new(response_type, chunks.into(), 1));
        Body::Parts { parts, must_yield: false }
    }

    async fn frames(mut body: Body) -> Vec<String> {
        let mut frames = Vec::new();
        while let Some(Ok(frame)) = body.frame().await {
            frames.push(String::from_utf8_lossy(&frame.into_data().expect("data")).into_owned());
        }
        frames
    }

    #[tokio::test]
    async fn a_joined_list_is_one_frame() {
        let kv = b"\x12\x03\x0a\x01b";
        let joined = r#"{"kvs":[{"key":"YQ=="},{"key":"Yg=="}]}"#;
        let parts = frames(list(kv)).await;
        assert!(parts.len() > 1, "{parts:?}");
        assert_eq!(parts.concat(), joined);
        assert_eq!(frames(list(kv).joined()).await, [joined]);
    }

    #[tokio::test]
    async fn a_corrupted_kv_ends_a_list_with_an_error() {
        let kv = b"\x12\x03\x0a\x09b";
        let text = frames(list(kv)).await.concat();
        let (first_line, error) = text.split_once('\n').expect("two lines");
        assert_eq!(first_line, r#"{"kvs":[{"key":"YQ=="}"#);
        assert!(error.starts_with(r#"{"error":{"code":13,"#), "{error}");
        assert_eq!(frames(list(kv).joined()).await, [error]);
    }
}
