//! Builds the responses of the peer port, with etcd's error messages and headers.

use api::http::{PeerEndpoint, Sender};
use bytes::Bytes;
use http::header::{ALLOW, CONTENT_TYPE, HeaderName, HeaderValue, LOCATION};
use http::{Method, Response, StatusCode};

use crate::body::OutBody;
use crate::headers;
use crate::hex;
use crate::shared::Shared;

pub(crate) type HttpResponse = Response<OutBody>;
/// An error response, boxed so that a `Result` with it stays small.
pub(crate) type ErrorResponse = Box<HttpResponse>;
/// The result of a handler. Either side is sent to the peer.
pub(crate) type HttpResult = Result<HttpResponse, ErrorResponse>;

pub(crate) const TEXT: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");
const HTML: HeaderValue = HeaderValue::from_static("text/html; charset=utf-8");
const JSON: HeaderValue = HeaderValue::from_static("application/json");
const NOSNIFF: HeaderName = HeaderName::from_static("x-content-type-options");

/// An error as etcd sends it: a line of text.
pub(crate) fn error(status: StatusCode, text: &str) -> HttpResponse {
    let mut response = Response::new(OutBody::full(Bytes::from(format!("{text}\n"))));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, TEXT);
    response.headers_mut().insert(NOSNIFF, HeaderValue::from_static("nosniff"));
    response
}

/// Like [`error`], boxed for use as the error of a `Result`.
pub(crate) fn boxed_error(status: StatusCode, text: &str) -> ErrorResponse {
    Box::new(error(status, text))
}

/// The response for an endpoint that does not exist.
pub(crate) fn not_found() -> ErrorResponse {
    boxed_error(StatusCode::NOT_FOUND, "404 page not found")
}

/// Converts a result to a response, whether it is a success or an error.
pub(crate) fn into_response(result: HttpResult) -> HttpResponse {
    result.unwrap_or_else(|response| *response)
}

/// Redirects to the path that the request should have had.
pub(crate) fn redirect(method: &Method, location: &str) -> HttpResponse {
    let mut response = match *method {
        Method::GET => content(HTML, api::path::redirect_page(location)),
        Method::HEAD => content(HTML, ""),
        _ => Response::new(OutBody::empty()),
    };
    *response.status_mut() = StatusCode::TEMPORARY_REDIRECT;
    if let Ok(location) = HeaderValue::from_str(location) {
        response.headers_mut().insert(LOCATION, location);
    }
    response
}

/// A 405 response without an `Allow` header, which etcd's lease endpoints do not send.
pub(crate) fn wrong_method() -> ErrorResponse {
    boxed_error(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed")
}

/// Rejects any method but `allowed`, and names that in the `Allow` header.
pub(crate) fn check_method(method: &Method, allowed: &'static str) -> Result<(), ErrorResponse> {
    if method == allowed {
        return Ok(());
    }
    let mut response = wrong_method();
    response.headers_mut().insert(ALLOW, HeaderValue::from_static(allowed));
    Err(response)
}

pub(crate) fn content(content_type: HeaderValue, body: impl Into<Bytes>) -> HttpResponse {
    let mut response = Response::new(OutBody::full(body.into()));
    response.headers_mut().insert(CONTENT_TYPE, content_type);
    response
}

pub(crate) fn json(body: String) -> HttpResponse {
    content(JSON, body)
}

/// Adds the header `X-Etcd-Cluster-ID`, which most responses have.
pub(crate) fn with_cluster_id(shared: &Shared, mut response: HttpResponse) -> HttpResponse {
    if let Ok(id) = HeaderValue::from_str(&hex(shared.config.cluster_id)) {
        response.headers_mut().insert(headers::CLUSTER_ID, id);
    }
    response
}

pub(crate) fn no_content() -> HttpResponse {
    let mut response = Response::new(OutBody::empty());
    *response.status_mut() = StatusCode::NO_CONTENT;
    response
}

/// Rejects the request of a web page. No host name is known to be this member's.
pub(crate) fn reject_page(head: &http::request::Parts) -> Result<(), ErrorResponse> {
    // These serve as health checks.
    if matches!(
        PeerEndpoint::find(head.uri.path()),
        Some(PeerEndpoint::Version | PeerEndpoint::Probe)
    ) {
        return Ok(());
    }
    let header = |name: &str| head.headers.get(name).map(HeaderValue::as_bytes);
    let verdict = Sender::of(head.method.as_str(), None, header).check(|_| false);
    verdict.map_err(|reason| boxed_error(StatusCode::FORBIDDEN, &reason.to_string()))
}
