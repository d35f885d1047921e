//! Requests a member's page `/metrics`. [`Readings`] interprets it.

use client::{Client, HttpResponse};
use metrics::Readings;

use crate::exit::as_in_etcd;

/// Requests and parses a member's page.
///
/// # Errors
/// The text to print if there is no valid response, in the words of etcd's tool.
pub(crate) async fn fetch(client: &Client, endpoint: &str) -> Result<Readings, String> {
    // DIFF(etcd): etcd's tool ignores the user's CAs here.
    read(client.http(endpoint, "/metrics", None).await.map_err(as_in_etcd))
}

/// Parses the response to a request for the page.
///
/// # Errors
/// The text to print if there is no valid response.
pub(crate) fn read(response: client::Result<HttpResponse>) -> Result<Readings, String> {
    let response = response.map_err(|error| error.to_string())?;
    Readings::from_response(response.status, &response.body)
}
