//! Serves `/metrics` and `/health` over HTTP. Each connection serves one request.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use hyper::header::CONTENT_TYPE;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{sleep, timeout};
use tracing::info;

use super::status::Status;
use crate::{Error, Result};

/// The connection limit per listener. Beyond it the oldest connection is closed, so that idle
/// clients cannot block a health check.
const CONNECTIONS_MAX: usize = 32;
/// How long a connection may last.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum size of the request headers.
const HEAD_BYTES_MAX: usize = 16 << 10;
/// The DNS timeout for a listen address.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);
/// The delay after a failure to accept, such as a lack of file descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// Serves the HTTP endpoints until the result is dropped.
pub(super) async fn serve(addresses: &[String], status: &Arc<Status>) -> Result<JoinSet<()>> {
    let mut listeners = JoinSet::new();
    for address in addresses {
        let listener = bind(address).await.map_err(|error| {
            let error = gotext::os_error(&error);
            Error::Rejected(format!(
                "cannot listen on {address}: {error}. Choose another address with --listen-metrics-urls"
            ))
        })?;
        info!(address = %listener.local_addr()?, "serving /metrics and /health");
        listeners.spawn(accept(listener, Arc::clone(status)));
    }
    Ok(listeners)
}

async fn bind(address: &str) -> std::io::Result<TcpListener> {
    TcpListener::bind(dial::resolve(address, LOOKUP_TIMEOUT).await?.as_slice()).await
}

async fn accept(listener: TcpListener, status: Arc<Status>) {
    let mut tasks = JoinSet::new();
    let mut connections = VecDeque::<AbortHandle>::new();
    loop {
        let Ok((socket, _)) = listener.accept().await else {
            sleep(ACCEPT_BACKOFF).await;
            continue;
        };
        platform::set_tcp_options(&socket);
        while tasks.try_join_next().is_some() {}
        connections.retain(|task| !task.is_finished());
        if connections.len() >= CONNECTIONS_MAX {
            connections.pop_front().iter().for_each(AbortHandle::abort);
        }
        connections.push_back(tasks.spawn(respond(socket, Arc::clone(&status))));
        tokio::task::yield_now().await;
    }
}

async fn respond(socket: TcpStream, status: Arc<Status>) {
    let service =
        service_fn(|request| ready(Ok::<_, Infallible>(handle_request(&request, &status))));
    let mut builder = http1::Builder::new();
    builder.keep_alive(false).max_buf_size(HEAD_BYTES_MAX).header_read_timeout(None);
    // A failed connection concerns only its client.
    let _ =
        timeout(CONNECTION_TIMEOUT, builder.serve_connection(TokioIo::new(socket), service)).await;
}

fn handle_request<B>(request: &Request<B>, status: &Status) -> Response<String> {
    let (code, content_type, body) = match request.uri().path() {
        _ if !matches!(*request.method(), Method::GET | Method::HEAD) => {
            (StatusCode::METHOD_NOT_ALLOWED, "text/plain", "Use GET.\n".to_owned())
        }
        "/metrics" => (StatusCode::OK, prometheus::TEXT_FORMAT, status.render()),
        "/health" => {
            let unhealthy_reason = status.unhealthy_reason();
            let health = unhealthy_reason.is_none().to_string();
            let code = match unhealthy_reason {
                None => StatusCode::OK,
                Some(_) => StatusCode::SERVICE_UNAVAILABLE,
            };
            let body = serde_json::json!({ "health": health, "reason": unhealthy_reason.unwrap_or_default() });
            (code, "application/json", body.to_string())
        }
        _ => (
            StatusCode::NOT_FOUND,
            "text/plain",
            "The pages are /metrics and /health.\n".to_owned(),
        ),
    };
    Response::builder()
        .status(code)
        .header(CONTENT_TYPE, content_type)
        .body(body)
        .expect("a valid header")
}
