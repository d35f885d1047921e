//! etcd's offline tool `etcdutl`, with the same commands, flags and output. It also has etcd's
//! tools for inspection as commands: `dump-logs`, `dump-db`, `dump-metrics` and `bbolt`. The
//! commands under `backup` make and restore point-in-time backups.
//!
//! The tool works on backups and on the data directories of stopped members, through the storage
//! crates of the server. [`table::PROGRAM`] has the commands as data, and each command is a
//! function in [`command`]. `cargo xtask conformance utl` compares the tool with etcd's.

mod command;
mod corruption;
mod database;
mod failure;
mod log;
mod newer_release;
mod printer;
mod progress;
mod prototext;
mod records;
mod salvage;
mod snapshot_file;
mod table;

use std::process::ExitCode;

use cobra::Outcome;
use stdio::output;

use crate::failure::{Failure, Words};

fn main() -> ExitCode {
    platform::set_up_process();
    stdio::stop::exit_on_signals();
    let argv = stdio::words::arguments();
    let arguments = argv.get(1..).unwrap_or_default();
    if stdio::version::is_flag(arguments) {
        stdio::version::print_for_flag(&command::version_lines());
        return output::finish(0);
    }
    let code = match table::PROGRAM.interpret(arguments) {
        Outcome::Run(action, input) => {
            tls::install_default_suites();
            action
                .run(&input)
                .map_or_else(|failure| failure.report(&command::words(&input)), |()| 0)
        }
        Outcome::Print(text) => {
            output::stdout(text.stdout.as_bytes());
            output::stderr(&text.stderr);
            // The upstream tool repeats the error after the usage.
            text.error.map_or(text.code, |error| Failure::new(error).report(&Words::default()))
        }
    };
    output::finish(code)
}
