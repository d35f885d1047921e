//! Scrapes metrics over HTTP.

use std::time::Duration;

use client::Tls;
use http::{StatusCode, Uri};
use tokio::time::timeout;

use crate::failure::{Failure, Result};

/// The total timeout for connecting and reading.
const TIMEOUT: Duration = Duration::from_secs(30);
const METRICS_PATH: &str = "/metrics";

/// Scrapes the metrics at `url`. The scheme, the port and the path may be left out.
pub(super) async fn from_url(url: &str, tls: &Tls) -> Result<String> {
    let url: Uri =
        if url.contains("://") { url.parse()? } else { format!("http://{url}").parse()? };
    let (host, scheme, default_port) = match (url.host(), url.scheme_str()) {
        (Some(host), Some(scheme @ "http")) => (host, scheme, 80),
        (Some(host), Some(scheme @ "https")) => (host, scheme, 443),
        _ => return Err(Failure::new("the scheme must be http or https")),
    };
    let port = url.port_u16().unwrap_or(default_port);
    let path = url.path_and_query().map(|path| path.as_str()).filter(|path| *path != "/");
    get(&format!("{scheme}://{host}:{port}"), path.unwrap_or(METRICS_PATH), tls).await
}

/// Scrapes a member that listens on a Unix socket.
#[cfg(unix)]
pub(super) async fn from_socket(socket: &std::path::Path) -> Result<String> {
    get(&format!("unix://{}", socket.display()), METRICS_PATH, &Tls::new()).await
}

async fn get(endpoint: &str, path: &str, tls: &Tls) -> Result<String> {
    let response = timeout(TIMEOUT, client::http_get(endpoint, path, tls)).await??;
    let status = StatusCode::from_u16(response.status)?;
    if !status.is_success() {
        return Err(Failure::new(format!("the server answered {status}")));
    }
    Ok(String::from_utf8_lossy(&response.body).into_owned())
}
