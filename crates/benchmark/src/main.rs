//! A load generator for etcd, with the commands, flags and report of etcd's `benchmark`.
//!
//! `PROGRAM` in `table.rs` has the commands as data, and `run_load` in `load.rs` runs the clients.
//! Each client is a task that makes one request at a time. The contents of responses are not
//! checked.
//!
//! Differences from etcd's tool: latencies are kept in a histogram instead of a list, `--json`
//! prints a machine-readable report, the report includes the CPU time of the tool itself, and with
//! `--rate` a request is measured from the time it was due.

mod command;
mod keys;
mod load;
mod report;
mod session;
mod table;

use std::env;
use std::os::unix::ffi::OsStringExt;
use std::process::ExitCode;

use cobra::{Outcome, Text};
use tokio::runtime::Builder;

use crate::session::{Failure, Session, print};

/// Prints to standard error.
#[expect(clippy::print_stderr, reason = "a command-line tool")]
fn print_stderr(text: &str) {
    eprint!("{text}");
}

fn main() -> ExitCode {
    platform::set_up_process();
    stdio::stop::exit_on_signals();
    let args: Vec<Vec<u8>> = env::args_os().skip(1).map(OsStringExt::into_vec).collect();
    if stdio::version::is_flag(&args) {
        stdio::version::print_for_flag(&format!("benchmark version: {}", api::ETCD_VERSION));
        return ExitCode::SUCCESS;
    }
    match table::PROGRAM.interpret(&args) {
        Outcome::Print(Text { stdout, stderr, code, .. }) => {
            print_stderr(&stderr);
            print(&stdout);
            code.into()
        }
        Outcome::Run(action, input) => match run(action, Session::new(input)) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => {
                print_stderr(&format!("{error}\n"));
                ExitCode::FAILURE
            }
        },
    }
}

/// Uses at most one thread per connection, since more would only wait for each other, and at most
/// half of the machine's CPUs, since the server needs the other half.
fn run(action: command::Action, session: Session) -> Result<(), Failure> {
    let half_of_cpus = std::thread::available_parallelism().map_or(1, usize::from) / 2;
    let conns = usize::try_from(session.input.uint("conns")).unwrap_or(usize::MAX);
    let threads = half_of_cpus.min(conns);
    let runtime = if threads <= 1 {
        Builder::new_current_thread().enable_all().build()
    } else {
        Builder::new_multi_thread().worker_threads(threads).enable_all().build()
    };
    runtime?.block_on(action(session))
}
