//! Tests of the client against members in the same process.

#[path = "../../../tls/tests/handshakes/authority.rs"]
#[allow(dead_code, reason = "the tests of `tls` need more of it")]
mod authority;
mod concurrency;
mod examples;
mod failover;
mod gate;
mod given_up;
mod http;
mod kv;
mod layers;
mod lease;
mod limits;
mod listener;
mod operator;
#[expect(deprecated, reason = "it uses the names of the first release")]
mod released;
mod security;
mod support;
mod users;
mod watch;
