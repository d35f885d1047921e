//! Tests of a whole connection from outside: frames in, text out. `rules` goes through RFC 9113,
//! `floods` through known attacks, `sending` through responses and flow control, `properties`
//! through random input, and `client` through all of this for the client's half. `both_halves`
//! tests the client with the server, `against_h2` and `h2_serves` test each with the `h2` crate.

mod against_h2;
mod both_halves;
mod client;
mod floods;
mod h2_serves;
mod properties;
mod rules;
mod sending;
mod wire;
