//! What the programs in `tests` and `bench` share: they start servers and official tools as processes, and report cases.
//!
//! A program calls [`main`] with functions that parse its arguments and run it. [`tools::prepare`] builds or installs etcd's
//! programs, and [`our_binary`] builds the server under test. [`server::Server`] runs one of them as a member, and [`Cluster`] several.
//! [`Wait`] waits for a condition. [`Outcome`] counts the cases, and decides the exit code.

#![expect(clippy::print_stdout, clippy::print_stderr, reason = "reports for people to read")]

pub mod burst;
pub mod certificates;
mod cluster;
pub mod go_test;
pub mod grpc;
mod outcome;
pub mod page;
mod parallel;
pub mod process;
pub mod prometheus;
mod repository;
pub mod seaweed;
pub mod server;
pub mod tools;
mod wait;

use std::process::ExitCode;

pub use cluster::{Cluster, Node};
pub use outcome::Outcome;
pub use parallel::{run_both, run_parallel};
pub use repository::{cargo, cargo_build, our_binary, our_tool, root, target_dir};
pub use testkit::{authority, wait_for};
pub use wait::{Attempt, Wait};

/// Runs a program: parses the arguments of this process, and exits with 0 if `run` returns true. An error in the
/// arguments is printed with the usage.
pub fn main<Options>(
    usage: &str,
    parse: impl FnOnce(lexopt::Parser) -> Result<Options, lexopt::Error>,
    run: impl FnOnce(Options) -> Result<bool, String>,
) -> ExitCode {
    let options = parse(lexopt::Parser::from_env()).map_err(|error| format!("{error}\n{usage}"));
    match options.and_then(run) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(why) => {
            eprintln!("{why}");
            ExitCode::FAILURE
        }
    }
}
