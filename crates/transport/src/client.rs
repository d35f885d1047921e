//! HTTP/1.1 connections to other members, and requests over them.

use std::future::Future;
use std::io;
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_TYPE, HOST, USER_AGENT};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response};
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use tokio::task::AbortHandle;

use crate::Config;
use crate::body::OutBody;
use crate::connect::{Dialed, connect, name_proxy};
use crate::forward::Forward;
use crate::incoming::{MinThroughput, ReadTimeouts, read_body};
use crate::io::{WriteTimeoutIo, timed_out, to_io};
use crate::secure::Tls;
use crate::url::PeerUrl;

/// The `User-Agent` of Go's HTTP client.
pub(crate) const GO_USER_AGENT: HeaderValue = HeaderValue::from_static("Go-http-client/1.1");

/// A connection from this member to a peer. It is closed when this is dropped.
#[derive(Debug)]
pub(crate) struct ClientConnection {
    sender: SendRequest<OutBody>,
    driver: AbortHandle,
    host: HeaderValue,
    forward: Option<Box<Forward>>,
}

impl Drop for ClientConnection {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

impl ClientConnection {
    /// Connects to `url`. Must be called within a runtime.
    pub(crate) async fn open(
        url: &PeerUrl,
        tls: Option<&Tls>,
        dial_timeout: Duration,
        write_timeout: Duration,
    ) -> io::Result<Self> {
        let Dialed { connection, forward } = connect(url, tls, dial_timeout).await?;
        let host = host(url)?;
        let io = TokioIo::new(WriteTimeoutIo::new(connection, write_timeout));
        let (sender, connection) =
            http1::Builder::new().handshake(io).await.map_err(io::Error::other)?;
        let driver = tokio::spawn(async move {
            // The sender of the request gets the same error.
            let _ = connection.await;
        });
        Ok(Self { sender, driver: driver.abort_handle(), host, forward: forward.map(Box::new) })
    }

    /// Like [`ClientConnection::open`], for Raft messages.
    pub(crate) async fn open_for_raft(url: &PeerUrl, config: &Config) -> io::Result<Self> {
        Self::open(url, config.tls.as_ref(), config.dial_timeout, config.write_timeout).await
    }

    /// Sends a request and waits for the response headers.
    pub(crate) async fn send(
        &mut self,
        request: Request<OutBody>,
    ) -> io::Result<Response<Incoming>> {
        self.try_send(request).await.map_err(|err| match err {
            SendError::Unsent(err) | SendError::Lost(err) => err,
        })
    }

    /// Like [`ClientConnection::send`], but the error says whether the request may have been sent.
    pub(crate) async fn try_send(
        &mut self,
        mut request: Request<OutBody>,
    ) -> Result<Response<Incoming>, SendError> {
        request.headers_mut().insert(HOST, self.host.clone());
        request.headers_mut().insert(USER_AGENT, GO_USER_AGENT);
        if let Some(forward) = &self.forward {
            let target = forward.prepare(&request.uri().to_string(), request.headers_mut());
            *request.uri_mut() =
                target.parse().map_err(|err| SendError::Unsent(io::Error::other(err)))?;
        }
        self.sender.ready().await.map_err(|err| SendError::Unsent(to_io(err)))?;
        let response = self.sender.try_send_request(request).await.map_err(|mut err| {
            // hyper gives back a request that it has not begun to write.
            let is_unsent = err.take_message().is_some();
            let err = to_io(err.into_error());
            if is_unsent { SendError::Unsent(err) } else { SendError::Lost(err) }
        })?;
        if let Some(forward) = &self.forward {
            forward.check(&response).map_err(SendError::Lost)?;
        }
        Ok(response)
    }

    /// Whether another request can be sent over the connection.
    pub(crate) fn is_usable(&self) -> bool {
        !self.sender.is_closed()
    }
}

/// The header `Host` of a request to `url`.
pub(crate) fn host(url: &PeerUrl) -> io::Result<HeaderValue> {
    let host = if url.is_unix() { "localhost" } else { url.address() };
    HeaderValue::from_str(host).map_err(io::Error::other)
}

/// Why a request has no response.
#[derive(Debug)]
pub(crate) enum SendError {
    /// The connection ended before any byte of the request was written.
    Unsent(io::Error),
    /// The other side may have received the request.
    Lost(io::Error),
}

/// A request outside the Raft protocol to another member.
#[derive(Clone, Debug)]
pub struct Call {
    /// `GET` or `POST`.
    pub method: Method,
    /// A peer URL of the member.
    pub url: PeerUrl,
    /// TLS, in case the URL needs it.
    pub tls: Option<Tls>,
    /// The URL path, such as `/members`.
    pub path: String,
    /// Headers in addition to those that every request has.
    pub headers: Vec<(HeaderName, HeaderValue)>,
    /// The content type and the content, if there is any.
    pub content: Option<(&'static str, Bytes)>,
    /// The largest response that is accepted, in bytes.
    pub answer_bytes_max: usize,
    /// The timeout from the connection attempt to the last byte of the response.
    pub timeout: Duration,
}

impl Call {
    /// A `GET` request whose response is limited to 1 MiB.
    #[must_use]
    pub fn get(url: PeerUrl, path: &str, timeout: Duration) -> Self {
        Self {
            method: Method::GET,
            url,
            tls: None,
            path: path.to_owned(),
            headers: Vec::new(),
            content: None,
            answer_bytes_max: 1 << 20,
            timeout,
        }
    }

    /// The same request, with TLS in case the URL needs it.
    #[must_use]
    pub fn with_tls(self, tls: Option<&Tls>) -> Self {
        Self { tls: tls.cloned(), ..self }
    }
}

/// The response of another member.
#[derive(Clone, Debug)]
pub struct Answer {
    /// The status code. A redirection is not followed.
    pub status: u16,
    /// All headers.
    pub headers: HeaderMap,
    /// The content.
    pub body: Bytes,
}

impl Call {
    /// Sends the request over a connection of its own. Must be awaited within a runtime of tokio.
    ///
    /// # Errors
    /// If the member is unreachable, or the response is too long or takes too long.
    pub async fn send(self) -> io::Result<Answer> {
        self.in_time(self.exchange()).await
    }

    /// Applies the timeout of this request to `exchange`.
    pub(crate) async fn in_time(
        &self,
        exchange: impl Future<Output = io::Result<Answer>>,
    ) -> io::Result<Answer> {
        let result = tokio::time::timeout(self.timeout, exchange).await;
        result.unwrap_or_else(|_| Err(name_proxy(&self.url, timed_out())))
    }

    /// Like [`Call::send`], but blocks a thread without a runtime. For use before the member's
    /// threads are started.
    ///
    /// # Errors
    /// Those of [`Call::send`], and if no runtime can be started.
    pub fn send_blocking(self) -> io::Result<Answer> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(self.send())
    }

    async fn exchange(&self) -> io::Result<Answer> {
        let mut connection =
            ClientConnection::open(&self.url, self.tls.as_ref(), self.timeout, self.timeout)
                .await?;
        let response = connection.send(self.request()?).await?;
        self.read_response(response).await
    }

    pub(crate) fn request(&self) -> io::Result<Request<OutBody>> {
        let mut request = Request::new(OutBody::empty());
        *request.method_mut() = self.method.clone();
        *request.uri_mut() = self.path.parse().map_err(io::Error::other)?;
        request.headers_mut().extend(self.headers.iter().cloned());
        if let Some((content_type, content)) = &self.content {
            request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
            *request.body_mut() = OutBody::full(content.clone());
        }
        Ok(request)
    }

    pub(crate) async fn read_response(&self, response: Response<Incoming>) -> io::Result<Answer> {
        let (head, mut body) = response.into_parts();
        // The caller limits the time of the whole exchange.
        let timeouts =
            ReadTimeouts { idle_timeout: self.timeout, min_throughput: MinThroughput::default() };
        let body = read_body(&mut body, self.answer_bytes_max, timeouts)
            .await
            .map_err(io::Error::other)?;
        Ok(Answer { status: head.status.as_u16(), headers: head.headers, body })
    }
}
