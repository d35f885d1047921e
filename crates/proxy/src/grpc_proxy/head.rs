//! Reads the headers of a gRPC request.

use std::time::Duration;

use api::Status;
use api::error::transport;
use api::service::{self, Rpc, Unknown};
use http2::{HeaderList, Name};

use super::members::Caller;

/// What the headers say about a call.
pub(super) struct Head {
    pub(super) rpc: Rpc,
    pub(super) caller: Caller,
    pub(super) timeout: Option<Duration>,
    pub(super) allows_gzip: bool,
}

impl Head {
    pub(super) fn read(headers: &HeaderList) -> Result<Self, Status> {
        if headers.method() != b"POST" {
            return Err(transport::method_not_post(headers.method()));
        }
        let rpc = service::lookup(headers.path())?;
        // As in etcd, the proxy has neither health checks nor reflection.
        if rpc.method().service.starts_with("grpc.") {
            return Err(Unknown::Service { service: rpc.method().service.as_bytes() }.into());
        }
        let allows_gzip = match headers.get(Name::GrpcEncoding) {
            None | Some(b"" | b"identity") => false,
            Some(b"gzip") => true,
            Some(other) => return Err(transport::decompressor_not_installed(other)),
        };
        let timeout = headers.get(Name::GrpcTimeout).map(|value| {
            grpc::server::decode_timeout(value).map_err(|why| transport::malformed_timeout(&why))
        });
        let token = headers.get(Name::Token).or_else(|| headers.get(Name::Authorization));
        let caller = Caller {
            token: token.map(|token| String::from_utf8_lossy(token).into()),
            requires_leader: headers.get(Name::HasLeader) == Some(b"true"),
        };
        Ok(Self { rpc, caller, timeout: timeout.transpose()?, allows_gzip })
    }
}

/// Whether a request is a gRPC call, rather than one for a page.
pub(super) fn is_grpc(headers: &HeaderList) -> bool {
    headers.get(Name::ContentType).is_some_and(|value| value.starts_with(b"application/grpc"))
}
