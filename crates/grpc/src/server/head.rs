//! Validates request headers as grpc-go does.

use std::time::Duration;

use api::error::transport;
use api::service::{self, Rpc, Unknown};
use api::{Error, Status};
use http2::{HeaderList, Name};

use super::metadata;

/// The parsed request headers of an RPC.
#[derive(Clone, Copy, Debug)]
pub struct Head {
    /// The requested method.
    pub rpc: Rpc,
    /// The client's timeout.
    pub timeout: Option<Duration>,
    /// Whether the call must fail when there is no leader.
    pub requires_leader: bool,
    /// Whether the client wants to read even if another cluster has taken over. `hasleader` cannot
    /// say that, because etcd gives each of its values a meaning.
    pub accepts_outdated: bool,
    /// Whether `content-type` was `application/grpc+proto`, which the response repeats.
    pub proto_subtype: bool,
    /// Whether the request specifies gzip encoding. If so, its messages may be compressed, and
    /// responses are compressed.
    pub allows_gzip: bool,
}

impl Head {
    /// The headers of an RPC without options.
    #[inline]
    #[must_use]
    pub fn new(rpc: Rpc) -> Self {
        Self {
            rpc,
            timeout: None,
            requires_leader: false,
            accepts_outdated: false,
            proto_subtype: false,
            allows_gzip: false,
        }
    }
}

/// Why a request's headers were rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeadRejection {
    /// The `:status` of the response.
    pub(super) http_status: u16,
    /// The gRPC status of the response.
    pub status: Status,
    /// The method, if the request counts as a call in the metrics.
    pub rpc: Option<Rpc>,
    /// Whether the body repeats the status as text, for a client that does not speak gRPC.
    pub(super) has_body: bool,
}

impl HeadRejection {
    fn new(http_status: u16, status: Status) -> Self {
        Self { http_status, status, rpc: None, has_body: false }
    }
}

/// The path of the reflection service before it was declared stable. Its messages are the same.
const REFLECTION_ALPHA: &[u8] = b"/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo";

/// Validates headers in grpc-go's order: host, content type, timeout and metadata, verb, time left,
/// path, encoding. A method for which `is_served` is false is rejected as one of an unknown
/// service.
///
/// # Errors
/// The response with which the request is rejected.
#[inline]
pub fn accept(head: &HeaderList, is_served: impl Fn(Rpc) -> bool) -> Result<Head, HeadRejection> {
    let host_count = head.fields().filter(|(name, ..)| *name == Name::Host).count();
    if host_count > 1 {
        let authority_count = usize::from(head.has_authority());
        return Err(HeadRejection::new(
            400,
            transport::too_many_hosts(authority_count, host_count),
        ));
    }
    let content_type = head.get(Name::ContentType).unwrap_or_default();
    let Some(subtype) = content_subtype(content_type) else {
        let status = transport::invalid_content_type(content_type);
        // A response to HEAD has no body.
        let has_body = head.method() != b"HEAD";
        return Err(HeadRejection { has_body, ..HeadRejection::new(415, status) });
    };
    let timeout = match head.get(Name::GrpcTimeout).map(decode_timeout) {
        None => None,
        Some(Ok(timeout)) => Some(timeout),
        Some(Err(reason)) => {
            return Err(HeadRejection::new(400, transport::malformed_timeout(&reason)));
        }
    };
    metadata::check(head).map_err(|status| HeadRejection::new(400, status))?;
    if host_count == 0 && !head.has_authority() {
        return Err(HeadRejection::new(400, transport::no_authority()));
    }
    if head.method() != b"POST" {
        return Err(HeadRejection::new(405, transport::method_not_post(head.method())));
    }
    if timeout.is_some_and(|timeout| timeout.is_zero()) {
        return Err(HeadRejection::new(200, Error::ContextDeadlineExceeded.into()));
    }
    let rpc = match service::lookup(head.path()) {
        Ok(rpc) if is_served(rpc) => rpc,
        Ok(rpc) => {
            let service = rpc.method().service.as_bytes();
            return Err(HeadRejection::new(200, Unknown::Service { service }.into()));
        }
        Err(_) if is_served(Rpc::ServerReflectionInfo) && head.path() == REFLECTION_ALPHA => {
            Rpc::ServerReflectionInfo
        }
        Err(unknown) => return Err(HeadRejection::new(200, unknown.into())),
    };
    if let Some(encoding) = head.get(Name::GrpcEncoding)
        && !matches!(encoding, b"" | b"identity" | b"gzip")
    {
        let status = transport::decompressor_not_installed(encoding);
        return Err(HeadRejection { rpc: Some(rpc), ..HeadRejection::new(200, status) });
    }
    Ok(Head {
        rpc,
        timeout,
        requires_leader: head.get(Name::HasLeader) == Some(b"true"),
        accepts_outdated: head.get(Name::AcceptOutdated) == Some(b"true"),
        proto_subtype: subtype == b"proto",
        allows_gzip: head.get(Name::GrpcEncoding) == Some(b"gzip"),
    })
}

/// Whether a request has the content type of gRPC.
#[must_use]
pub fn is_grpc(head: &HeaderList) -> bool {
    head.get(Name::ContentType).and_then(content_subtype).is_some()
}

/// What follows `application/grpc` in a content type; `None` for any other type. As in grpc-go,
/// case matters.
#[inline]
fn content_subtype(content_type: &[u8]) -> Option<&[u8]> {
    match content_type.strip_prefix(b"application/grpc")?.split_first() {
        None => Some(b""),
        Some((b'+' | b';', subtype)) => Some(subtype),
        Some(_) => None,
    }
}

/// Parses a `grpc-timeout`: up to eight digits and a unit.
///
/// # Errors
/// grpc-go's error message for a malformed value.
#[inline]
fn decode_timeout(value: &[u8]) -> Result<Duration, String> {
    const HOURS_MAX: u64 = i64::MAX.unsigned_abs() / 3_600_000_000_000;
    let quoted = || transport::quote(value);
    match value.len() {
        0 | 1 => return Err(format!("transport: timeout string is too short: {}", quoted())),
        10.. => return Err(format!("transport: timeout string is too long: {}", quoted())),
        _ => {}
    }
    let (digits, unit) = value.split_at(value.len() - 1);
    let nanos_per_unit: u64 = match unit {
        b"H" => 3_600_000_000_000,
        b"M" => 60_000_000_000,
        b"S" => 1_000_000_000,
        b"m" => 1_000_000,
        b"u" => 1000,
        b"n" => 1,
        _ => return Err(format!("transport: timeout unit is not recognized: {}", quoted())),
    };
    let mut number: u64 = 0;
    for digit in digits {
        if !digit.is_ascii_digit() {
            let quoted = transport::quote(digits);
            return Err(format!("strconv.ParseUint: parsing {quoted}: invalid syntax"));
        }
        number = number * 10 + u64::from(digit - b'0');
    }
    let nanos = if unit == b"H" && number > HOURS_MAX {
        i64::MAX.unsigned_abs()
    } else {
        number.saturating_mul(nanos_per_unit)
    };
    Ok(Duration::from_nanos(nanos))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_are_read_as_grpc_go_reads_them() {
        let read = |text: &str| match decode_timeout(text.as_bytes()) {
            Ok(timeout) => format!("{timeout:?}"),
            Err(reason) => reason,
        };
        assert_eq!(read("1S"), "1s");
        assert_eq!(read("0n"), "0ns");
        assert_eq!(read("20m"), "20ms");
        assert_eq!(read("99999999H"), "9223372036.854775807s");
        assert_eq!(read("99999999u"), "99.999999s");
        assert_eq!(read(""), "transport: timeout string is too short: \"\"");
        assert_eq!(read("S"), "transport: timeout string is too short: \"S\"");
        assert_eq!(read("999999999S"), "transport: timeout string is too long: \"999999999S\"");
        assert_eq!(read("1x"), "transport: timeout unit is not recognized: \"1x\"");
        assert_eq!(read("-1S"), "strconv.ParseUint: parsing \"-1\": invalid syntax");
    }

    #[test]
    fn content_types() {
        let read = |text: &str| {
            content_subtype(text.as_bytes()).map(|subtype| String::from_utf8_lossy(subtype).into())
        };
        let some = |text: &str| Some(text.to_owned());
        assert_eq!(read("application/grpc"), some(""));
        assert_eq!(read("application/grpc+proto"), some("proto"));
        assert_eq!(read("application/grpc;x"), some("x"));
        assert_eq!(read("Application/GRPC"), None);
        assert_eq!(read("application/grpcfoo"), None);
        assert_eq!(read("application/grpc-web"), None);
        assert_eq!(read("application/json"), None);
        assert_eq!(read(""), None);
    }
}
