//! etcd's command-line tool `etcdctl`, with the same commands, flags and output.
//!
//! [`table::PROGRAM`] has the commands as data, and [`session::Session`] is the environment of a
//! running command. The tool works on one thread and reaches servers through the crate `client`.
//! `cargo xtask conformance ctl` compares it with upstream etcdctl.
//!
//! A command is a function that takes a session and may return an [`exit::Exit`]. It reads its
//! flags and arguments, calls the server through `client`, and passes the result as an
//! [`command_output::CommandOutput`] to one of five printers.
//!
//! The upstream commands print byte-identical output even on a terminal, where scripts read it
//! under `kubectl exec -t`. Only the [`progress`] of a slow command is added. Colours and hints are
//! for our own commands.

mod access;
mod advice;
mod command;
mod command_output;
mod debug_endpoint;
mod discovery;
mod exit;
mod gojson;
mod hint;
mod log;
mod member_responses;
mod metrics;
mod password;
mod printable;
mod printer;
mod progress;
mod server_binary;
mod session;
mod spool;
mod stdin;
mod table;
mod terminal;
mod tokenizer;

use std::process::ExitCode;

use cobra::{Outcome, Text};
use stdio::output;

use crate::exit::Exit;
use crate::session::Session;

fn main() -> ExitCode {
    platform::set_up_process();
    stdio::stop::exit_on_signals();
    let argv = stdio::words::arguments();
    let arguments = argv.get(1..).unwrap_or_default();
    if stdio::version::is_flag(arguments) {
        stdio::version::print_for_flag(&command::completion::version_lines());
        return output::finish(0);
    }
    #[cfg(unix)]
    if let [first, program, arguments @ ..] = arguments
        && first == command::job::supervisor::ARGUMENT.as_bytes()
    {
        return command::job::supervisor::main(program, arguments);
    }
    match table::PROGRAM.interpret(arguments) {
        Outcome::Print(Text { stdout, stderr, code, .. }) => {
            // A warning comes after the help, where it is seen.
            output::stdout(stdout.as_bytes());
            output::stderr(&stderr);
            output::finish(code)
        }
        Outcome::Run(action, input) => {
            platform::keep_heap_trimmed();
            log::enable_proxy_warnings();
            let mut session = Session::new(input);
            match action(&mut session) {
                Ok(()) => output::finish(0),
                Err(Exit { code, message }) => {
                    if let Some(message) = message {
                        let text = advice::complete(&session.input, &message);
                        output::stderr(&format!("Error: {text}\n"));
                        if session.input.bool("debug") || table::PROGRAM.is_extra(arguments) {
                            hint::write(&message, &session);
                        }
                    }
                    output::finish(code)
                }
            }
        }
    }
}
