//! Requests to a member's HTTP endpoints, such as `/metrics`. Each request has an HTTP/1.1
//! connection of its own.

use std::error::Error as StdError;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, LengthLimitError, Limited};
use hyper::header::{AUTHORIZATION, CONNECTION, CONTENT_TYPE, HOST, HeaderValue, USER_AGENT};
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::time::timeout;

use crate::channel::{self, Socket};
use crate::client::Client;
use crate::config::CONNECT_TIMEOUT;
use crate::connect_error::{ConnectError, ConnectFailure, NotConnectedReason};
use crate::endpoint::{Scheme, Target};
use crate::error::{Error, Result};
use crate::secret::Secret;
use crate::security::{Connector, Tls};

/// The largest accepted body. The largest response of a member, `/metrics`, has a few hundred
/// kilobytes.
const BODY_BYTES_MAX: usize = 16 << 20;

/// The response to [`Client::http`] or [`http_get`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpResponse {
    /// The HTTP status code, such as 200.
    pub status: u16,
    /// The whole body.
    pub body: Bytes,
}

impl Client {
    /// Requests an HTTP endpoint of the member at `endpoint`, which need not be one of the client's
    /// endpoints. The method is GET, or POST if there is a `json_body`. The request uses the
    /// client's TLS settings, timeout and token.
    ///
    /// A response with any status is a success, and redirects are not followed. After a 401, a
    /// client with a password re-authenticates and retries the request once. Nothing else is
    /// retried.
    ///
    /// If the future is dropped, the connection is closed. A POST may have taken effect.
    ///
    /// ```
    /// # async fn example(client: client::Client) -> client::Result<()> {
    /// let response = client.http("http://10.0.0.1:2379", "/version", None).await?;
    /// assert_eq!(response.status, 200);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`Error::Unreachable`] if there is no connection, [`Error::Http`] if the response is invalid
    /// or its body is larger than 16 MiB, and the errors of a timeout or authentication.
    pub async fn http(
        &self,
        endpoint: &str,
        path: &str,
        json_body: Option<&str>,
    ) -> Result<HttpResponse> {
        // Boxed, since a TLS handshake and authentication would make the future of every caller
        // large.
        let work = Box::pin(self.http_with_auth(endpoint, path, json_body));
        match self.options().timeout {
            Some(limit) => timeout(limit, work).await.map_err(|_| {
                self.caller().set_connect_error(None);
                Error::timed_out(None, true)
            })?,
            None => work.await,
        }
    }

    /// Asks the member at `endpoint` why it is not ready, and returns `None` if it is. This needs
    /// no login. Unlike quorate, etcd does not answer before it is ready.
    ///
    /// # Errors
    /// Those of [`Client::http`].
    pub async fn startup_reason(&self, endpoint: &str) -> Result<Option<String>> {
        let caller = self.caller();
        let target = Target::parse(endpoint)?;
        let tls = caller.security().startup_connector(Scheme::of(endpoint))?;
        let request = request(&target, api::http::STARTUP_PATH, None, None)?;
        let work = Box::pin(async {
            send(connect(&target, tls.as_ref(), caller.connect_timeout()).await, request).await
        });
        let limit = self.options().timeout.unwrap_or(Duration::MAX);
        let response = timeout(limit, work).await.map_err(|_| Error::timed_out(None, true))??;
        // A load balancer may send this status, too.
        let body = String::from_utf8_lossy(&response.body);
        let reason = body.strip_prefix("etcdserver: ").map(|reason| reason.trim_end().to_owned());
        Ok(reason.filter(|_| response.status == StatusCode::SERVICE_UNAVAILABLE.as_u16()))
    }

    async fn http_with_auth(
        &self,
        endpoint: &str,
        path: &str,
        json_body: Option<&str>,
    ) -> Result<HttpResponse> {
        let caller = self.caller();
        let target = Target::parse(endpoint)?;
        let tls = caller.security().http_connector(Scheme::of(endpoint))?;
        let current_token = || self.options().token.clone().or_else(|| caller.identity().token());
        let mut token = current_token();
        let mut is_retry = false;
        loop {
            let request = request(&target, path, json_body, token.as_ref())?;
            let socket = connect(&target, tls.as_ref(), caller.connect_timeout()).await;
            let socket = socket.inspect_err(|error| caller.set_connect_error(Some(error)));
            let response = send(socket, request).await?;
            if response.status != StatusCode::UNAUTHORIZED.as_u16() || is_retry {
                return Ok(response);
            }
            caller.refresh_token(token.as_ref()).await?;
            let new_token = current_token();
            if new_token == token {
                return Ok(response);
            }
            token = new_token;
            is_retry = true;
        }
    }
}

/// Requests an HTTP endpoint without a [`Client`], which would also connect for gRPC. Use it for a
/// port that serves only plain HTTP requests, such as one of `--listen-metrics-urls`. `tls` applies
/// if the endpoint begins with `https://` or `unixs:`.
///
/// A response with any status is a success. No token is sent, nothing is retried, and only
/// connecting has a timeout.
///
/// # Errors
/// Those of [`Client::http`], and [`Error::Tls`] if `tls` is needed and can't be used.
pub async fn http_get(endpoint: &str, path: &str, tls: &Tls) -> Result<HttpResponse> {
    let target = Target::parse(endpoint)?;
    let tls = if Scheme::of(endpoint) == Scheme::Tls { Some(tls.http_connector()?) } else { None };
    let request = request(&target, path, None, None)?;
    let socket = connect(&target, tls.as_ref(), CONNECT_TIMEOUT).await;
    Box::pin(send(socket, request)).await
}

/// Sends a request on a new connection, if there is one.
async fn send(
    socket: Result<Socket, ConnectError>,
    request: Request<Full<Bytes>>,
) -> Result<HttpResponse> {
    let socket = socket.map_err(|error| Error::unreachable(&NotConnectedReason::Failed(error)))?;
    exchange(socket, request).await.map_err(|error| exchange_error(&*error))
}

fn request(
    target: &Target,
    path: &str,
    json_body: Option<&str>,
    token: Option<&Secret>,
) -> Result<Request<Full<Bytes>>> {
    let invalid =
        |reason: &str| Error::Config(format!("invalid HTTP request for {path:?}: {reason}"));
    if !path.starts_with('/') {
        return Err(invalid("the path must begin with a slash"));
    }
    let mut request = match json_body {
        Some(_) => Request::post(path).header(CONTENT_TYPE, "application/json"),
        None => Request::get(path),
    };
    if let Some(token) = token {
        let value = HeaderValue::from_str(token.reveal());
        let mut value = value.map_err(|_| invalid("the token has control characters"))?;
        value.set_sensitive(true);
        request = request.header(AUTHORIZATION, value);
    }
    request
        .header(HOST, target.authority())
        .header(USER_AGENT, channel::USER_AGENT)
        .header(CONNECTION, "close")
        .body(Full::from(json_body.unwrap_or_default().to_owned()))
        .map_err(|error| invalid(&error.to_string()))
}

async fn connect(
    target: &Target,
    tls: Option<&Connector>,
    connect_timeout: Duration,
) -> Result<Socket, ConnectError> {
    let socket = dial::timeout_awake(
        connect_timeout,
        Socket::connect_for_http(target, tls, connect_timeout),
    )
    .await;
    socket
        .unwrap_or_else(|_| Err(ConnectFailure::timed_out()))
        .map_err(|failure| failure.at(target))
}

/// Sends the request and reads the whole response.
async fn exchange(
    socket: Socket,
    request: Request<Full<Bytes>>,
) -> Result<HttpResponse, Box<dyn StdError + Send + Sync>> {
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(socket)).await?;
    let mut response = pin!(async move {
        let (head, body) = sender.send_request(request).await?.into_parts();
        let body = Limited::new(body, BODY_BYTES_MAX).collect().await?.to_bytes();
        Ok::<_, Box<dyn StdError + Send + Sync>>(HttpResponse {
            status: head.status.as_u16(),
            body,
        })
    });
    // The connection is polled here and not in a task, so that it ends with this future.
    let end = tokio::select! {
        response = &mut response => return response,
        end = connection => end,
    };
    // The response may be complete although the connection has ended badly. If not, the connection
    // knows the cause.
    response.await.map_err(|error| match end {
        Ok(()) => error,
        Err(cause) => cause.into(),
    })
}

/// Describes a failed exchange. hyper keeps the details, such as a TLS alert, in the error's
/// sources.
fn exchange_error(error: &(dyn StdError + 'static)) -> Error {
    if error.is::<LengthLimitError>() {
        return Error::Http(format!("the body is larger than {} MiB", BODY_BYTES_MAX >> 20));
    }
    let causes = std::iter::successors(Some(error), |&error| error.source());
    Error::Http(causes.map(ToString::to_string).collect::<Vec<_>>().join(": "))
}
