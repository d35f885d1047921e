//! etcd's gRPC proxy and TCP gateway: `etcd grpc-proxy start` and `etcd gateway start`.
//!
//! Each runs on one thread, in a [`LocalRuntime`], so that its tasks share state without locks.
//! [`main`] runs a standalone proxy; [`start`] adds a proxy to the caller's runtime.

mod discover;
mod flags;
mod gateway;
mod grpc_proxy;
mod listen;

use std::net::SocketAddr;
use std::process::ExitCode;

use cobra::{Input, Outcome};
use daemon::log::LogOptions;
use stdio::output;
use stdio::stop::{self, Stop};
use tokio::runtime::LocalRuntime;
use tracing::{Level, info};

use flags::Mode;

/// Runs a proxy until a signal terminates it. `arguments` begin with `grpc-proxy` or `gateway`.
/// `background` runs on the proxy's thread meanwhile.
pub fn main(arguments: &[String], background: impl Future<Output = ()> + 'static) -> ExitCode {
    stop::exit_on_signals();
    match flags::interpret(arguments) {
        Outcome::Run(mode, input) => match run(mode, &input, background) {
            Ok(()) => {
                daemon::log::flush();
                ExitCode::SUCCESS
            }
            Err(error) => {
                daemon::log::print_error(&error);
                ExitCode::FAILURE
            }
        },
        Outcome::Print(text) => {
            output::stdout(text.stdout.as_bytes());
            output::stderr(&text.stderr);
            // etcd repeats the error after the usage.
            output::stderr(&text.error.unwrap_or_default());
            text.code.into()
        }
    }
}

/// Starts a proxy with the same arguments as [`main`], and returns its address. It runs as long as
/// the runtime.
///
/// # Errors
/// A message for the user, if an argument is invalid or a port or file can't be opened.
///
/// # Panics
/// Outside a [`LocalRuntime`].
pub async fn start(arguments: &[String]) -> Result<SocketAddr, String> {
    match flags::interpret(arguments) {
        Outcome::Run(mode, input) => launch(mode, &input).await,
        Outcome::Print(text) => Err(text.error.unwrap_or(text.stdout)),
    }
}

async fn launch(mode: Mode, input: &Input) -> Result<SocketAddr, String> {
    flags::check(mode, input)?;
    match mode {
        Mode::Gateway => gateway::start(input).await,
        Mode::GrpcProxy => grpc_proxy::start(input).await,
    }
}

fn run(
    mode: Mode,
    input: &Input,
    background: impl Future<Output = ()> + 'static,
) -> Result<(), String> {
    let is_debug = mode == Mode::GrpcProxy && input.bool("debug");
    let level = if is_debug { Level::DEBUG } else { Level::INFO };
    daemon::log::init(&LogOptions { level, ..LogOptions::default() })
        .map_err(|error| format!("cannot open the log: {error}"))?;
    let runtime = LocalRuntime::new().map_err(|error| format!("cannot start: {error}"))?;
    runtime.spawn_local(background);
    runtime.block_on(async {
        launch(mode, input).await?;
        let mut stop =
            Stop::unless_ignored().map_err(|error| format!("cannot wait for signals: {error}"))?;
        daemon::systemd::ready();
        let signal = stop.wait_for_name().await;
        info!(signal, "received signal; shutting down");
        Ok(())
    })
}
