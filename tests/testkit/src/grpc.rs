//! A gRPC client on `h2`. It shares no code with the server, and never retries an RPC.
//!
//! A [`Connection`] opens a [`Call`], which sends and receives messages. A test can also send bytes
//! that are no message, and requests that are not gRPC.
//!
//! No wait here has a timeout, because only the caller knows how long a stream may be silent.

use std::fmt;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use h2::client::{ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use http::{HeaderMap, HeaderValue, Request, Response};
use prost::Message;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::JoinHandle;

/// The length of the prefix of a message: a flag for compression, and four bytes for the length.
const PREFIX_BYTES: usize = 5;

/// Why a call has no further message.
#[derive(Debug, PartialEq, Eq)]
pub enum Failure {
    /// The server has ended the RPC with this code and message, which is still percent-encoded.
    /// Code 0 is the successful end of a stream.
    Status(i32, String),
    /// The connection or the stream has broken, or could not be opened.
    Broken(String),
    /// The request cannot be sent, or the response breaks the rules of gRPC.
    Invalid(String),
}

impl Failure {
    pub fn broken(reason: impl fmt::Display) -> Self {
        Self::Broken(reason.to_string())
    }

    fn invalid(reason: impl fmt::Display) -> Self {
        Self::Invalid(reason.to_string())
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Status(code, text) if *code != 0 && text.is_empty() => {
                write!(out, "status {code}")
            }
            Self::Status(_, text) | Self::Broken(text) | Self::Invalid(text) => out.write_str(text),
        }
    }
}

impl std::error::Error for Failure {}

impl From<Failure> for String {
    fn from(failure: Failure) -> Self {
        failure.to_string()
    }
}

impl From<h2::Error> for Failure {
    fn from(error: h2::Error) -> Self {
        Self::broken(error)
    }
}

/// HTTP/2 flow-control windows: how many bytes the server may send before the client has read them.
#[derive(Clone, Copy, Debug)]
pub struct Windows {
    /// The window of each stream; `None` leaves the default of HTTP/2.
    pub stream: Option<u32>,
    pub connection: u32,
}

/// A connection to a server. It stays open while a clone of it or one of its calls exists.
#[derive(Clone, Debug)]
pub struct Connection(SendRequest<Bytes>);

impl Connection {
    /// Speaks HTTP/2 on a socket. Also returns the task that drives the connection: aborting it
    /// closes the socket.
    pub async fn over<S>(socket: S, windows: Windows) -> Result<(Self, JoinHandle<()>), Failure>
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let mut builder = h2::client::Builder::new();
        builder.initial_connection_window_size(windows.connection);
        // Otherwise `h2` takes many small unread messages for a flood. The windows bound them.
        builder.data_frame_budget(usize::MAX);
        if let Some(window) = windows.stream {
            builder.initial_window_size(window);
        }
        let (sender, connection) = builder.handshake(socket).await?;
        let driver = tokio::spawn(async move {
            // Each call gets the error.
            let _ = connection.await;
        });
        Ok((Self(sender), driver))
    }

    /// Opens a call without sending a message. A `content-type` in the metadata replaces the fields
    /// that gRPC requires.
    pub async fn open(&self, path: &str, metadata: &[(&str, &str)]) -> Result<Call, Failure> {
        let mut head = Request::post(format!("http://etcd{path}"));
        if !metadata.iter().any(|(name, _)| *name == "content-type") {
            head = head.header("content-type", "application/grpc").header("te", "trailers");
        }
        for (name, value) in metadata {
            let value = HeaderValue::from_bytes(value.as_bytes()).map_err(Failure::invalid)?;
            head = head.header(*name, value);
        }
        self.request(head.body(()).map_err(Failure::invalid)?).await
    }

    /// Sends the headers of any request.
    pub async fn request(&self, head: Request<()>) -> Result<Call, Failure> {
        let mut sender = self.0.clone().ready().await?;
        let (pending, request) = sender.send_request(head, false)?;
        Ok(Call { request, pending, response: None, buffer: BytesMut::new() })
    }
}

/// A message with its prefix.
pub fn frame(message: &impl Message) -> Bytes {
    let bytes = message.encode_to_vec();
    let mut frame = BytesMut::with_capacity(PREFIX_BYTES + bytes.len());
    frame.put_u8(0);
    frame.put_u32(u32::try_from(bytes.len()).unwrap_or(u32::MAX));
    frame.put_slice(&bytes);
    frame.freeze()
}

/// A message as it has arrived.
#[derive(Debug)]
pub struct Encoded {
    pub is_compressed: bool,
    pub bytes: Bytes,
}

/// An open call. If a wait for a message is cancelled, the part of the message that has arrived is
/// kept.
#[derive(Debug)]
pub struct Call {
    request: SendStream<Bytes>,
    /// Gives the response, and is not polled again after that.
    pending: ResponseFuture,
    response: Option<Response<RecvStream>>,
    buffer: BytesMut,
}

impl Call {
    pub fn send(&mut self, message: &impl Message, is_last: bool) -> Result<(), Failure> {
        self.send_bytes(frame(message), is_last)
    }

    pub fn send_bytes(&mut self, bytes: Bytes, is_last: bool) -> Result<(), Failure> {
        Ok(self.request.send_data(bytes, is_last)?)
    }

    /// Cancels the call.
    pub fn reset(mut self) {
        self.request.send_reset(h2::Reason::CANCEL);
    }

    /// Waits for the response headers. The error contains the code with which the server has reset
    /// the stream.
    pub async fn response(&mut self) -> Result<&mut Response<RecvStream>, h2::Error> {
        let response = match self.response.take() {
            Some(response) => response,
            None => (&mut self.pending).await?,
        };
        Ok(self.response.insert(response))
    }

    /// Waits for the response headers. A trailers-only response is an error.
    pub async fn accepted(&mut self) -> Result<(), Failure> {
        status(self.response().await?.headers()).map_or(Ok(()), Err)
    }

    /// Reads the whole body of a response that has no messages.
    pub async fn body(&mut self) -> Result<Bytes, Failure> {
        while self.read().await? {}
        Ok(self.buffer.split().freeze())
    }

    /// Reads the only message of a response, which counts only if the call then succeeds.
    pub async fn answer<A: Message + Default>(&mut self) -> Result<A, Failure> {
        let response = self.next().await?;
        match self.next_encoded().await {
            Err(Failure::Status(0, _)) => Ok(response),
            Err(failure) => Err(failure),
            Ok(_) => Err(Failure::invalid("two answers")),
        }
    }

    /// The next message. The end of the call is an error, even if the call has succeeded.
    pub async fn next<A: Message + Default>(&mut self) -> Result<A, Failure> {
        A::decode(self.next_encoded().await?.bytes).map_err(Failure::invalid)
    }

    /// Like [`Call::next`], without decoding the message.
    pub async fn next_encoded(&mut self) -> Result<Encoded, Failure> {
        self.accepted().await?;
        loop {
            if let Some(message) = take_message(&mut self.buffer) {
                return Ok(message);
            }
            if !self.read().await? {
                let trailers = self.response().await?.body_mut().trailers().await?;
                let end = trailers.as_ref().and_then(status);
                return Err(end.unwrap_or_else(|| Failure::broken("no status")));
            }
        }
    }

    /// Whether bytes have arrived that were not returned as a message.
    pub fn has_unread_bytes(&self) -> bool {
        !self.buffer.is_empty()
    }

    /// Adds the next chunk of the body to the buffer. Returns false at the end of the body.
    async fn read(&mut self) -> Result<bool, Failure> {
        let body = self.response().await?.body_mut();
        let Some(data) = body.data().await.transpose()? else { return Ok(false) };
        // If the stream has broken meanwhile, the next read tells so.
        let _ = body.flow_control().release_capacity(data.len());
        self.buffer.extend_from_slice(&data);
        Ok(true)
    }
}

fn take_message(buffer: &mut BytesMut) -> Option<Encoded> {
    let (prefix, rest) = buffer.split_first_chunk::<PREFIX_BYTES>()?;
    let [flag, len @ ..] = *prefix;
    let len = u32::from_be_bytes(len) as usize;
    if rest.len() < len {
        return None;
    }
    buffer.advance(PREFIX_BYTES);
    Some(Encoded { is_compressed: flag != 0, bytes: buffer.split_to(len).freeze() })
}

/// The RPC's final status, if these headers have one.
fn status(fields: &HeaderMap) -> Option<Failure> {
    let code = fields.get("grpc-status")?.to_str().ok().and_then(|code| code.parse().ok());
    let text = fields.get("grpc-message").map_or(Some(""), |text| text.to_str().ok());
    Some(match (code, text) {
        (Some(code), Some(text)) => Failure::Status(code, text.to_owned()),
        _ => Failure::Invalid(format!("an unreadable status: {fields:?}")),
    })
}
