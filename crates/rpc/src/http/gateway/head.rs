//! Reads the headers of an HTTP request to the gateway.

use std::time::Duration;

use api::service::Rpc;
use api::{Code, Status, json};
use grpc::server::Head;
use http::header::AUTHORIZATION;
use http::{HeaderMap, Method};

use crate::call::users::Credentials;
use crate::observe::trace::Context;
use crate::task::internal_client::Origin;
use crate::transport::Remote;

/// The prefix of header fields that contain the client's gRPC metadata.
const METADATA_PREFIX: &str = "grpc-metadata-";

/// The method of a request. A form that is sent with POST may name another one in
/// `X-HTTP-Method-Override`.
pub(super) fn method(method: &Method, headers: &HeaderMap) -> String {
    let is_form = header(headers, "content-type") == "application/x-www-form-urlencoded";
    match header(headers, "x-http-method-override") {
        requested if !requested.is_empty() && method == Method::POST && is_form => {
            requested.to_uppercase()
        }
        _ => method.to_string(),
    }
}

/// The call that a request makes, with its timeout, metadata and credentials.
pub(super) fn origin(rpc: Rpc, headers: &HeaderMap, remote: Remote) -> Result<Origin, Status> {
    let timeout = match header(headers, "grpc-timeout") {
        "" => None,
        text => Some(timeout(text).ok_or_else(|| {
            Status::new(Code::InvalidArgument, format!("invalid grpc-timeout: {text}"))
        })?),
    };
    check_binary(headers)?;
    let metadata = |name: &str| headers.get(format!("{METADATA_PREFIX}{name}"));
    let requires_leader = metadata("hasleader").is_some_and(|value| value == "true");
    let api_version = metadata("client-api-version").map(|value| value.as_bytes().to_vec());
    // The metadata `token` comes first, then the field `Authorization` itself, then the metadata
    // `authorization`.
    let token = metadata("token").or_else(|| headers.get(AUTHORIZATION));
    let token = token.or_else(|| metadata("authorization"));
    let credentials = token.map(|value| Credentials::token(value.as_bytes()));
    // A timeout of 0 means no timeout.
    let timeout = timeout.filter(|timeout| !timeout.is_zero());
    let head = Head { timeout, requires_leader, ..Head::new(rpc) };
    let trace_parent = Context::from_metadata(|name| Some(metadata(name)?.as_bytes()));
    Ok(Origin::Client { head, api_version, remote, trace_parent, credentials })
}

fn header<'h>(headers: &'h HeaderMap, name: &str) -> &'h str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// Parses a timeout, which is a number and a unit.
fn timeout(text: &str) -> Option<Duration> {
    let (number, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let nanos_per_unit: u64 = match unit {
        "H" => 3_600_000_000_000,
        "M" => 60_000_000_000,
        "S" => 1_000_000_000,
        "m" => 1_000_000,
        "u" => 1_000,
        "n" => 1,
        _ => return None,
    };
    let number: i64 = number.parse().ok()?;
    match u64::try_from(number) {
        Ok(count) => Some(Duration::from_nanos(count.saturating_mul(nanos_per_unit))),
        // A negative timeout has passed already.
        Err(_) => Some(Duration::from_nanos(1)),
    }
}

/// Rejects a request with invalid base64 in metadata whose name ends in `-bin`.
fn check_binary(headers: &HeaderMap) -> Result<(), Status> {
    for (name, value) in headers {
        let is_binary =
            name.as_str().starts_with(METADATA_PREFIX) && name.as_str().ends_with("-bin");
        let value = value.to_str().unwrap_or("\u{fffd}");
        if is_binary && json::decode_base64(value, &mut Vec::new()).is_none() {
            let is_base64_char = |c: char| c.is_ascii_alphanumeric() || matches!(c, '+' | '/');
            let offset = value.find(|c| !is_base64_char(c)).unwrap_or(value.len());
            let name = canonical(name.as_str());
            let text =
                format!("invalid binary header {name}: illegal base64 data at input byte {offset}");
            return Err(Status::new(Code::InvalidArgument, text));
        }
    }
    Ok(())
}

/// The name of a header field as Go writes it, such as `Grpc-Metadata-X-Bin`.
fn canonical(name: &str) -> String {
    let parts = name.split('-').map(|part| {
        let (first, rest) = part.split_at_checked(1).unwrap_or_default();
        first.to_uppercase() + rest
    });
    parts.collect::<Vec<_>>().join("-")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts() {
        assert_eq!(timeout("5S"), Some(Duration::from_secs(5)));
        assert_eq!(timeout("500m"), Some(Duration::from_millis(500)));
        assert_eq!(timeout("-1S"), Some(Duration::from_nanos(1)));
        for wrong in ["", "x", "1", "S", "1.5S", "1é"] {
            assert_eq!(timeout(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn a_form_may_override_the_method() {
        let headers = |pairs: &[(&'static str, &'static str)]| -> HeaderMap {
            let pair = |(name, value): &(&'static str, &'static str)| {
                let name = http::HeaderName::from_static(name);
                (name, http::HeaderValue::from_static(value))
            };
            pairs.iter().map(pair).collect()
        };
        let method_override = ("x-http-method-override", "get");
        let form = ("content-type", "application/x-www-form-urlencoded");
        assert_eq!(method(&Method::POST, &headers(&[method_override, form])), "GET");
        assert_eq!(method(&Method::POST, &headers(&[method_override])), "POST");
        assert_eq!(method(&Method::PUT, &headers(&[method_override, form])), "PUT");
    }
}
