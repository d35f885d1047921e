//! Part `http2`: runs three test suites for the protocols of the client-facing server: h2spec with
//! every rule of HTTP/2, nghttp and h2load with nghttp2's client, and grpc-go with the
//! interoperability cases of gRPC.

mod h2spec;
mod interop;
mod nghttp2;

use harness::Outcome;

use super::Setup;

pub(super) fn run(setup: &Setup<'_>, outcome: &mut Outcome) -> Result<(), String> {
    h2spec::run(setup, outcome)?;
    nghttp2::run(setup, outcome)?;
    interop::run(setup, outcome)
}
