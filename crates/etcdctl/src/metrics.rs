//! Scrapes a member's `/metrics`. [`Readings`] interprets it.

use client::{Client, HttpResponse};
use metrics::Readings;

use crate::exit::to_etcd_error;

/// Scrapes and parses a member's metrics.
///
/// # Errors
/// The message to print if there is no valid response, in the words of upstream etcdctl.
pub(crate) async fn fetch(client: &Client, endpoint: &str) -> Result<Readings, String> {
    // DIFF(etcd): upstream etcdctl ignores the user's CAs here.
    read(client.http(endpoint, "/metrics", None).await.map_err(to_etcd_error))
}

/// Parses a `/metrics` response.
///
/// # Errors
/// The message to print if there is no valid response.
pub(crate) fn read(response: client::Result<HttpResponse>) -> Result<Readings, String> {
    let response = response.map_err(|error| error.to_string())?;
    Readings::from_response(response.status, &response.body)
}
