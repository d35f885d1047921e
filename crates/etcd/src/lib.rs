//! The `etcd` binary: reads flags, environment and configuration file, and runs a member until a
//! signal arrives.
//!
//! This is a library only so that a fuzz target can link it, and it has no stable API. To embed a
//! member, use the crate `server`.
#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a command-line program prints to its terminal"
)]

mod check_config;
mod commandline;
mod diagnostic;
mod file;
mod former;
#[doc(hidden)]
pub mod fuzz;
mod help;
mod live_settings;
mod options;
mod restart;
mod review;
mod secrets;
mod signals;
mod size;
mod spelling;
mod unapplied;

use std::ffi::OsString;
use std::io;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender, SyncSender};
use std::thread;
use std::time::Duration;

use daemon::log::{Journal, List};
use daemon::systemd;
use rpc::SettingsCall;
use server::{LaunchError, LaunchOptions, Member, MemberNotice};
use tracing::{error, info, warn};

use crate::commandline::UsageError;
use crate::diagnostic::Diagnostic;
use crate::live_settings::LiveSettings;
use crate::options::{Action, Options, OptionsError};
use crate::restart::Restarter;
use crate::review::Startup;
use crate::signals::{ImmediateExit, Signals};

/// Freed buffers of at least this many KiB are returned to the OS immediately. With mimalloc's
/// default of 32 MiB, a buffer that grows with a request doubles its footprint for seconds.
const PURGE_THRESHOLD_KIB: u64 = 8 << 10;

/// Under a memory limit, the threshold is 1 KiB per this many bytes of the limit: 64 KiB at 128
/// MiB. With large values, retained memory would otherwise add 50 % to the member's usage.
const LIMIT_BYTES_PER_THRESHOLD_KIB: u64 = 2 << 20;

/// How often freed memory is returned to the system. mimalloc does that only while threads free
/// more, so an idle member or proxy would keep what its last burst has needed.
const PURGE_INTERVAL: Duration = Duration::from_secs(2);

/// Go's exit code for an invalid command line.
const EXIT_USAGE: u8 = 2;

/// The exit code of a Go program that panicked.
const EXIT_PANIC: i32 = 2;

const RAISE_LIMITS_ADVICE: &str =
    "raise the limits on open files and threads that `ulimit -a` shows";

/// Runs the program. Its global allocator must be mimalloc.
#[doc(hidden)]
pub fn main() -> ExitCode {
    platform::set_up_process();
    tune_allocator();
    let inherited_action = restart::take_options().map(|options| Action::Run(Box::new(options)));
    #[cfg(feature = "failpoints")]
    if let Err(err) = start_failpoints() {
        println!("{err}");
        return ExitCode::FAILURE;
    }
    let (arguments, environment) = match read_args_and_env() {
        Ok(texts) => texts,
        Err(message) => {
            eprintln!("{message}");
            return ExitCode::from(EXIT_USAGE);
        }
    };
    let mut arguments = arguments.into_iter();
    let binary = arguments.next().unwrap_or_else(|| "etcd".to_owned());
    let arguments: Vec<String> = arguments.collect();
    if let Some("gateway" | "grpc-proxy") = arguments.first().map(String::as_str) {
        exit_on_panic(None, false);
        return proxy::main(&arguments, purge_periodically());
    }
    if arguments.first().is_some_and(|argument| argument == "check-config") {
        return check_config::main(&arguments[1..], environment);
    }
    let action = match inherited_action {
        Some(action) => Ok(action),
        None => options::read(&arguments, &environment),
    };
    match action {
        Ok(Action::Version) => {
            print!("{}", help::version());
            ExitCode::SUCCESS
        }
        Ok(Action::Run(options)) => run(&binary, Startup { arguments, environment }, *options),
        Err(OptionsError::Usage(UsageError::Help)) => {
            println!("{}", help::help());
            ExitCode::SUCCESS
        }
        Err(OptionsError::Usage(UsageError::FlagError(error))) => {
            eprintln!("{error}\n{}", help::usage());
            ExitCode::from(EXIT_USAGE)
        }
        Err(OptionsError::Variables { message, names }) => {
            let _ = daemon::log::init(&daemon::log::LogOptions::default());
            let advice = format!(
                "remove the flag, or remove the variable with `unset {}`. `etcd check-config FLAGS` checks the result without starting",
                names.replace(',', " ")
            );
            error!(level = "fatal", "environment-variable" = names.as_str(), advice, "{message}");
            ExitCode::FAILURE
        }
    }
}

fn tune_allocator() {
    let kib = match platform::Resources::read().memory_bytes {
        Some(limit) => (limit / LIMIT_BYTES_PER_THRESHOLD_KIB).clamp(1, PURGE_THRESHOLD_KIB),
        None => PURGE_THRESHOLD_KIB,
    };
    let option = mimalloc::sys::mi_option_arena_purge_immediate_size;
    mimalloc::option_set(option, kib as std::ffi::c_long);
}

/// Returns a proxy's freed memory to the system. It runs on the proxy's thread, because each thread
/// collects its own pages.
async fn purge_periodically() {
    loop {
        tokio::time::sleep(PURGE_INTERVAL).await;
        mimalloc::collect(true);
    }
}

/// While it exists, freed memory returns to the system without the usual delay. That lasts until
/// the member is ready.
///
/// Otherwise the member's new threads would reuse the buffers in which the key index was sorted,
/// and retain them even if mostly unused. A member that is catching up would also retain the last
/// few seconds of entries, which can be its whole backlog.
struct ImmediatePurge {
    default_delay: std::ffi::c_long,
}

impl ImmediatePurge {
    fn enable() -> Self {
        let default_delay = mimalloc::option_get(mimalloc::sys::mi_option_purge_delay);
        mimalloc::option_set(mimalloc::sys::mi_option_purge_delay, default_delay.min(0));
        Self { default_delay }
    }
}

impl Drop for ImmediatePurge {
    fn drop(&mut self) {
        mimalloc::option_set(mimalloc::sys::mi_option_purge_delay, self.default_delay);
    }
}

/// Enables the failpoints of gofail's environment variables.
#[cfg(feature = "failpoints")]
fn start_failpoints() -> Result<(), failpoints::StartError> {
    for warning in failpoints::start(|name| std::env::var(name).ok())? {
        println!("{warning}");
    }
    Ok(())
}

/// Names and values of environment variables.
type Environment = Vec<(String, String)>;

/// The command line, and the environment variables that begin with `ETCD_`. A setting that is not
/// UTF-8 is rejected: it may be a path, and a converted one could make the member start with a new,
/// empty data directory.
fn read_args_and_env() -> Result<(Vec<String>, Environment), String> {
    let arguments = std::env::args_os().map(|argument| {
        let text = argument.into_string();
        text.map_err(|argument| {
            format!("the argument {argument:?} is not in UTF-8; rename such a path with `mv`")
        })
    });
    let with_utf8_key = |(key, value): (OsString, OsString)| Some((key.into_string().ok()?, value));
    let variables = std::env::vars_os().filter_map(with_utf8_key);
    let variables = variables.filter(|(key, _)| key.starts_with("ETCD_")).map(|(key, value)| {
        let is_setting = settings::flags().any(|flag| flag.variable() == key);
        let text = if is_setting { value.into_string() } else { Ok(value.display().to_string()) };
        let text = text.map_err(|value| {
            format!("the value {value:?} of {key} is not in UTF-8; rename such a path with `mv`")
        })?;
        Ok((key, text))
    });
    let arguments = arguments.collect::<Result<_, String>>()?;
    let variables = variables.collect::<Result<_, String>>()?;
    Ok((arguments, variables))
}

fn run(binary: &str, startup: Startup, mut options: Options) -> ExitCode {
    let Some((signals, immediate_exit, restarter)) = prepare_process(binary, &mut options) else {
        return ExitCode::FAILURE;
    };
    options.log_diagnostics();
    let command_line = std::iter::once(binary).chain(startup.arguments.iter().map(String::as_str));
    info!(args = ?List::new(secrets::redact_args(command_line)), "Running: ");
    if let Some(reason) =
        options.validation_error.take().or(platform::Resources::check_variable().err())
    {
        let advice = "correct the setting. `etcd --help` describes it, and `etcd check-config FLAGS` checks the result without starting";
        warn!(error = reason.as_str(), advice, "failed to verify flags");
        return ExitCode::FAILURE;
    }
    if let Err(error) = restart::enforce_same_cluster(&mut options) {
        error!(level = "fatal", error, "failed to restart");
        return ExitCode::FAILURE;
    }
    let (event_tx, event_rx) = mpsc::channel();
    let notice_tx = event_tx.clone();
    let (settings_tx, settings_rx) = mpsc::sync_channel(live_settings::REQUESTS_MAX);
    let reload_tx = settings_tx.clone();
    let exit = immediate_exit.clone();
    thread::spawn(move || forward_signals(signals, &exit, &event_tx, &reload_tx));
    let exit = immediate_exit.clone();
    let notify = move |notice| {
        // The member may serve before its launch has returned.
        exit.disable();
        // If nothing receives the event, the process is about to exit.
        let _ = notice_tx.send(Event::Member(notice));
    };
    let launch_options = LaunchOptions::default()
        .with_debug_endpoints(options::debug_endpoints(&options.values).with_settings(settings_tx))
        .reporting_to_systemd(true);
    let purge = ImmediatePurge::enable();
    let member = match Member::try_launch(&options.config, notify, &launch_options) {
        Ok(member) => member,
        Err(err) => {
            log_failed_launch(&err, &options.config.advice_for(&err));
            return ExitCode::from(err.exit_code());
        }
    };
    if let Some(restarter) = &restarter {
        restarter.record_data_dir();
    }
    let Options { values, config_file: file, .. } = options;
    let live_settings = LiveSettings {
        values,
        config_file: file,
        startup,
        member: member.reconfigurer(),
        peers: member.reconnection(),
        restarter,
    };
    if let Err(err) = live_settings.serve(settings_rx) {
        warn!(error = %err, "cannot start a thread; settings cannot change until a restart");
    }
    // This thread has built the key index, and would keep the memory that it needed for that.
    mimalloc::collect(true);
    immediate_exit.disable();
    serve(member, &event_rx, purge)
}

/// Initialises logging, and installs the handlers for panics and signals. Returns `None` after a
/// failure, which it has reported.
fn prepare_process(
    binary: &str,
    options: &mut Options,
) -> Option<(Signals, ImmediateExit, Option<Arc<Restarter>>)> {
    // This comes first, because a restart blocks signals until then, and opening the log may take
    // seconds.
    let registration = signals::catch(options.config_file.is_some());
    if let Err(err) = open_log(binary, options) {
        daemon::log::print_error(&format!(
            "cannot open the log: {err}; check the path in --log-outputs with `ls -ld PATH`, or start with --log-outputs=stderr"
        ));
        return None;
    }
    let (signals, immediate_exit) = match registration {
        Ok(registration) => registration,
        Err(err) => {
            error!(level = "fatal", error = %err, advice = RAISE_LIMITS_ADVICE, "cannot wait for signals");
            return None;
        }
    };
    let is_self_healing = options.config.self_heal && !options.config.extra.self_heal_dry_run();
    let may_restart = is_self_healing || options.config.extra.standby();
    let restarter = if may_restart {
        Restarter::start(options, immediate_exit.clone()).map(Some)
    } else {
        Ok(None)
    };
    let restarter = match restarter {
        Ok(restarter) => restarter.map(Arc::new),
        Err(err) => {
            error!(level = "fatal", error = %err, advice = RAISE_LIMITS_ADVICE, "cannot prepare for restarts");
            return None;
        }
    };
    exit_on_panic(restarter.clone(), is_self_healing);
    if let Err(err) = daemon::log::report_bus_errors() {
        warn!(error = %err, "cannot catch SIGBUS; it will end the member without a line in the log");
    }
    Some((signals, immediate_exit, restarter))
}

/// Passes each signal to the thread that handles it. A fatal one terminates the process
/// immediately.
fn forward_signals(
    mut signals: Signals,
    immediate_exit: &ImmediateExit,
    events: &Sender<Event>,
    reloads: &SyncSender<SettingsCall>,
) {
    loop {
        let signal = signals.wait();
        if signal.is_fatal() {
            error!(level = "panic", signal = signal.name(), "received signal; exiting immediately");
            std::process::exit(EXIT_PANIC);
        }
        if signal.is_reload() {
            // This thread must not block, or it would miss a termination signal.
            let _ = reloads.try_send(SettingsCall::signal());
            continue;
        }
        if immediate_exit.is_starting() {
            signal.raise();
        }
        // The main thread receives the first signal and stops the member. Later ones have no
        // effect.
        let _ = events.send(Event::Signal(signal));
    }
}

fn log_failed_launch(err: &LaunchError, advice: &str) {
    let text = err.to_string();
    if !matches!(err, LaunchError::Corrupt(_)) {
        error!(error = text.as_str(), "bootstrap failed");
    }
    // Automation such as Bitnami's image deletes the data of a member that logs a fatal error,
    // which cures none of these.
    let is_about_settings = matches!(
        err,
        LaunchError::Tls(_)
            | LaunchError::Login(_)
            | LaunchError::Unenforced(_)
            | LaunchError::Unsupported(_)
    );
    let level = (!is_about_settings).then_some("fatal");
    // DIFF(etcd): etcd logs the fatal error "discovery failed", whatever the cause is.
    error!(level, error = text.as_str(), advice, "failed to start");
}

/// Lets the member run until a signal arrives or it is removed from its cluster, and then stops it.
fn serve(member: Member, events: &Receiver<Event>, purge: ImmediatePurge) -> ExitCode {
    let mut purge = Some(purge);
    loop {
        match events.recv_timeout(PURGE_INTERVAL) {
            Err(RecvTimeoutError::Timeout) => mimalloc::collect(true),
            Ok(Event::Member(MemberNotice::Ready)) => {
                drop(purge.take());
                systemd::ready();
            }
            Ok(Event::Signal(signal)) => {
                info!(signal = signal.name(), "received signal; shutting down");
                systemd::stopping();
                member.stop();
                signal.raise();
            }
            Ok(Event::Member(MemberNotice::Removed)) | Err(RecvTimeoutError::Disconnected) => {
                systemd::stopping();
                member.stop();
                return ExitCode::SUCCESS;
            }
        }
    }
}

fn open_log(binary: &str, options: &mut Options) -> io::Result<()> {
    // Go's variable for logging HTTP/2 frames, which lets users see what their clients send.
    options.log.http2_debug = std::env::var("GODEBUG")
        .is_ok_and(|value| value.split(',').any(|option| option == "http2debug=2"));
    let name = binary.rsplit('/').next().unwrap_or(binary);
    let journal = if options.uses_journal {
        Journal::open(Path::new(Journal::SOCKET), name).map(Some)
    } else {
        Ok(None)
    };
    // DIFF(etcd): etcd does not start without the journal.
    let journal = journal.unwrap_or_else(|err| {
        let text = format!("can't find journal ({err}); logging to standard error instead");
        options.diagnostics.push(Diagnostic::Warning(text));
        options.log_to_stderr();
        None
    });
    daemon::log::init_with_journal(&options.log, journal)
}

/// An event for the main thread.
enum Event {
    /// The member serves clients, or was removed from its cluster.
    Member(MemberNotice),
    /// The process received a termination signal.
    Signal(signals::Signal),
}

/// Installs a panic hook that logs the message and stack trace, and exits with Go's exit code. With
/// a `restarter`, the process re-execs instead: for a failover, and after any panic if
/// `is_self_healing` is set.
fn exit_on_panic(restarter: Option<Arc<Restarter>>, is_self_healing: bool) {
    std::panic::set_hook(Box::new(move |panic| {
        let is_failover = panic.payload().is::<server::RestartToTakeOver>();
        if !is_failover && !panic.payload().is::<server::RestartToHeal>() {
            let backtrace = std::backtrace::Backtrace::force_capture();
            let thread = thread::current();
            error!(
                level = "panic",
                thread = thread.name().unwrap_or("unnamed"),
                stacktrace = %backtrace,
                "{panic}"
            );
        }
        match &restarter {
            Some(restarter) if is_failover => restarter.restart("standby"),
            Some(restarter) if is_self_healing => restarter.restart("self-heal"),
            _ => std::process::exit(EXIT_PANIC),
        }
    }));
}
