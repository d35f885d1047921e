//! The HTTP server: accepts connections, checks each request, and hands it to its route.

mod assets;
mod guard;
mod routes;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::header::HeaderValue;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use crate::error::{Code, Result};
use crate::reply::{self, Response};
pub(crate) use guard::Guard;
pub(crate) use routes::App;

const CONNECTIONS_MAX: usize = 128;
/// The timeout for reading the next request's headers.
const HEADER_TIMEOUT: Duration = Duration::from_secs(30);
/// The backoff after a failure to accept, such as a lack of file descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// The headers of every response. The web UI may load only its own files, and no other page may
/// embed it.
const HEADERS: [(&str, &str); 6] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    ),
    ("cache-control", "no-store"),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
];

/// Serves connections until the future is dropped, which closes them.
pub(crate) async fn serve(listener: TcpListener, app: Arc<App>) {
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let mut connections = JoinSet::new();
    while let Ok(permit) = Arc::clone(&permits).acquire_owned().await {
        let Ok((socket, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_BACKOFF).await;
            continue;
        };
        while connections.try_join_next().is_some() {}
        platform::set_tcp_options(&socket);
        let app = Arc::clone(&app);
        connections.spawn(async move {
            let service = service_fn(|request| respond(Arc::clone(&app), request));
            let mut builder = http1::Builder::new();
            builder.timer(TokioTimer::new()).header_read_timeout(HEADER_TIMEOUT);
            // A failed connection concerns only its browser, which reports it.
            let _ = builder.serve_connection(TokioIo::new(socket), service).await;
            drop(permit);
        });
    }
}

async fn respond(app: Arc<App>, request: Request<Incoming>) -> Result<Response, Infallible> {
    let mut response = handle(app, request).await.unwrap_or_else(|error| reply::error(&error));
    for (name, value) in HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    Ok(response)
}

async fn handle(app: Arc<App>, request: Request<Incoming>) -> Result<Response> {
    app.guard.check_origin(request.headers())?;
    let path = request.uri().path().to_owned();
    let Some(route) = path.strip_prefix("/api/") else {
        if !matches!(*request.method(), Method::GET | Method::HEAD) {
            return Err(Code::Method.with_message("Files are read with GET."));
        }
        return assets::serve(&path);
    };
    app.guard.check_token(request.headers())?;
    if request.method() != Method::POST {
        return Err(Code::Method.with_message("API requests are sent with POST."));
    }
    Box::pin(routes::dispatch(app, route, request)).await
}
