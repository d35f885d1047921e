//! The key-value API over HTTP. A key is the request target exactly as it was sent, including the
//! slash.

use std::convert::Infallible;
use std::sync::Arc;

use bytes::Bytes;
use cobra::go;
use http::header::{ALLOW, CONTENT_TYPE, HeaderName, HeaderValue};
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use raft::{ConfChange, ConfChangeType};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::sync::mpsc;

use crate::gob::KeyValue;
use crate::log;
use crate::member::Proposal;
use crate::store::Store;

/// Maximum size of a request body.
const BODY_BYTES_MAX: usize = 16 << 20;
const TEXT: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");
const BINARY: HeaderValue = HeaderValue::from_static("application/octet-stream");
const NOSNIFF: HeaderName = HeaderName::from_static("x-content-type-options");

type HttpResponse = Response<Full<Bytes>>;

/// The HTTP API, with the parts of the member that it needs.
#[derive(Clone, Debug)]
pub(crate) struct Api {
    pub(crate) store: Arc<Store>,
    pub(crate) proposals: mpsc::Sender<Proposal>,
}

impl Api {
    /// Serves until the listener fails.
    pub(crate) async fn serve(self, listener: TcpListener) -> std::io::Result<Infallible> {
        loop {
            let (socket, _) = listener.accept().await?;
            platform::set_tcp_options(&socket);
            tokio::spawn(self.clone().serve_connection(socket));
        }
    }

    async fn serve_connection(self, socket: impl AsyncRead + AsyncWrite + Unpin) {
        let service = service_fn(|request| {
            let api = self.clone();
            async move { Ok::<_, Infallible>(api.handle_request(request).await) }
        });
        // A client that disconnects needs no response, so errors are ignored.
        let serving = http1::Builder::new()
            .timer(TokioTimer::new())
            .serve_connection(TokioIo::new(socket), service);
        let _ = serving.await;
    }

    async fn handle_request(&self, request: Request<Incoming>) -> HttpResponse {
        let (head, body) = request.into_parts();
        let key = head.uri.to_string();
        match head.method {
            Method::PUT => match read(body).await {
                Ok(value) => {
                    let pair = KeyValue { key: key.into_bytes(), value: value.to_vec() };
                    self.propose(Proposal::KeyValue(pair.encode().into())).await
                }
                Err(reason) => {
                    log(&format!("Failed to read on PUT ({reason})"));
                    error(StatusCode::BAD_REQUEST, "Failed on PUT")
                }
            },
            Method::GET => match self.store.get(key.as_bytes()) {
                Some(value) => value_response(value),
                None => error(StatusCode::NOT_FOUND, "Failed to GET"),
            },
            Method::POST => match read(body).await {
                Ok(url) => {
                    self.propose_change(&key, ConfChangeType::AddNode, url, "Failed on POST").await
                }
                Err(reason) => {
                    log(&format!("Failed to read on POST ({reason})"));
                    error(StatusCode::BAD_REQUEST, "Failed on POST")
                }
            },
            Method::DELETE => {
                self.propose_change(
                    &key,
                    ConfChangeType::RemoveNode,
                    Bytes::new(),
                    "Failed on DELETE",
                )
                .await
            }
            _ => wrong_method(),
        }
    }

    async fn propose_change(
        &self,
        key: &str,
        change_type: ConfChangeType,
        context: Bytes,
        error_message: &str,
    ) -> HttpResponse {
        match parse_id(key) {
            Some(node_id) => {
                let change = ConfChange { change_type, node_id, context, id: 0 };
                self.propose(Proposal::Change(change)).await
            }
            None => {
                log(&format!("Failed to convert ID for conf change ({key})"));
                error(StatusCode::BAD_REQUEST, error_message)
            }
        }
    }

    /// Passes a proposal to the member, and responds before it is committed. A read right after
    /// that may still return the old value.
    async fn propose(&self, proposal: Proposal) -> HttpResponse {
        match self.proposals.send(proposal).await {
            Ok(()) => {
                let mut response = Response::new(Full::default());
                *response.status_mut() = StatusCode::NO_CONTENT;
                response
            }
            Err(_) => error(StatusCode::SERVICE_UNAVAILABLE, "the member is shutting down"),
        }
    }
}

/// Parses the member ID after the slash like Go's `strconv.ParseUint` with base 0.
fn parse_id(key: &str) -> Option<u64> {
    let digits = key.get(1..)?;
    go::parse_uint(digits, 0).ok()
}

async fn read(body: Incoming) -> Result<Bytes, String> {
    let body = Limited::new(body, BODY_BYTES_MAX).collect().await.map_err(|e| e.to_string())?;
    Ok(body.to_bytes())
}

fn value_response(value: Bytes) -> HttpResponse {
    let kind = if std::str::from_utf8(&value).is_ok() { TEXT } else { BINARY };
    let mut response = Response::new(Full::new(value));
    response.headers_mut().insert(CONTENT_TYPE, kind);
    response
}

fn error(status: StatusCode, text: &str) -> HttpResponse {
    let mut response = Response::new(Full::from(format!("{text}\n")));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, TEXT);
    response.headers_mut().insert(NOSNIFF, HeaderValue::from_static("nosniff"));
    response
}

fn wrong_method() -> HttpResponse {
    let mut response = error(StatusCode::METHOD_NOT_ALLOWED, "Method not allowed");
    for method in ["PUT", "GET", "POST", "DELETE"] {
        response.headers_mut().append(ALLOW, HeaderValue::from_static(method));
    }
    response
}

#[cfg(test)]
mod tests;
