//! Requests a page of metrics over HTTP.

#[cfg(unix)]
use std::path::Path;
use std::time::Duration;

use http_body_util::{BodyExt, Limited};
use hyper::client::conn::http1;
use hyper::header::HOST;
use hyper::{Request, Uri};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
#[cfg(unix)]
use tokio::net::UnixStream;
use tokio::time::timeout;

use crate::failure::{Failure, Result};

/// The largest accepted page. A member's page has a few hundred kilobytes.
const PAGE_BYTES_MAX: usize = 16 << 20;
/// How long connecting and reading may take together.
const TIMEOUT: Duration = Duration::from_secs(30);
const METRICS_PATH: &str = "/metrics";

/// Reads the page at `url`. The scheme and the path may be left out.
pub(super) async fn from_url(url: &str, tls: &tls::Options) -> Result<String> {
    let url: Uri =
        if url.contains("://") { url.parse()? } else { format!("http://{url}").parse()? };
    let (authority, connector, default_port) = match (url.authority(), url.scheme_str()) {
        (Some(authority), Some("http")) => (authority, None, 80),
        (Some(authority), Some("https")) => {
            (authority, Some(tls::Connector::new(tls, &["http/1.1"])?), 443)
        }
        _ => return Err(Failure::new("the scheme must be http or https")),
    };
    let (host, port) = (authority.host(), authority.port_u16().unwrap_or(default_port));
    let path = url.path_and_query().map(|path| path.as_str()).filter(|path| *path != "/");
    let path = path.unwrap_or(METRICS_PATH);
    let exchange = async {
        let address = format!("{host}:{port}");
        let stream = dial::connect(&address, TIMEOUT).await?;
        match connector {
            Some(connector) => get(connector.connect(host, stream).await?, &address, path).await,
            None => get(stream, &address, path).await,
        }
    };
    timeout(TIMEOUT, Box::pin(exchange)).await?
}

/// Reads the page of a member that listens on a Unix socket.
#[cfg(unix)]
pub(super) async fn from_socket(socket: &Path) -> Result<String> {
    timeout(TIMEOUT, get(UnixStream::connect(socket).await?, "localhost", METRICS_PATH)).await?
}

async fn get(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    host: &str,
    path: &str,
) -> Result<String> {
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    let request = Request::get(path).header(HOST, host).body(String::new())?;
    let response = sender.send_request(request).await.map_err(|error| root_cause(&error))?;
    if !response.status().is_success() {
        return Err(Failure::new(format!("the server answered {}", response.status())));
    }
    let body = Limited::new(response.into_body(), PAGE_BYTES_MAX).collect().await;
    Ok(String::from_utf8_lossy(&body.map_err(|error| root_cause(&*error))?.to_bytes()).into_owned())
}

/// hyper's own text leaves out the reason, such as a refused certificate.
fn root_cause(error: &dyn std::error::Error) -> Failure {
    error.source().map_or_else(|| error.into(), root_cause)
}
