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

/// Runs a scenario whose tasks talk through pipes in memory. The clock is paused, so the timeout
/// passes as soon as all of them wait, and never before.
fn run_without_deadlock(scenario: impl Future<Output = ()>) {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_time().start_paused(true).build().expect("a runtime");
    let timeout = std::time::Duration::from_secs(3600);
    let result = runtime.block_on(async { tokio::time::timeout(timeout, scenario).await });
    result.expect("the client and the server wait for each other");
}
