//! `etcd check-config`: reports in JSON whether a member would start with these settings.
//! `etcdctl doctor config` shows the result.
//!
//! The settings pass through the same code as at startup, and the warnings are the lines that this
//! code logs. No file is written, and no socket is opened.
//!
//! DIFF(etcd): etcd has no such command.

mod env_file;
mod invocation;
mod paths;
mod pod;
#[cfg(test)]
mod setup_tests;
mod shell_script;
mod source;
#[cfg(test)]
mod systemd_tests;
#[cfg(test)]
mod tests;
mod unit;
mod warnings;

use std::process::ExitCode;

use rpc::StartError;
use serde_json::{Value, json};
use server::{LaunchError, LaunchOptions, tls};
use settings::table;

use self::invocation::{Invocation, Variables};
use self::paths::Unwritable;
use self::source::Source;
use crate::commandline::{FlagError, UsageError};
use crate::file::budget::Budget;
use crate::options::{self, Action, Options, OptionsError};
use crate::{Environment, commandline, former};

pub(crate) const USAGE: &str = "  etcd check-config [--env-file=PATH... | --unit=NAME | --pod=PATH | --pid=ID | --remote] [flags]
    Print in JSON whether a server would start with these settings, without starting it. See also `etcdctl doctor config`.
    With --remote, the flags are those of a member on another machine: no file is read, and unknown flags are skipped.
";

/// An error or a warning about the settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Problem {
    stops_start: bool,
    message: String,
    details: Vec<String>,
    /// What to change, unless the message says it.
    advice: Option<String>,
    /// Set if the cause is a path that this process could not write to.
    unwritable: Option<Unwritable>,
}

impl Problem {
    fn error(message: impl Into<String>) -> Self {
        Self { stops_start: true, ..Self::warning(message) }
    }

    fn warning(message: impl Into<String>) -> Self {
        Self { message: message.into(), ..Self::default() }
    }

    fn to_json(&self) -> Value {
        let Self { stops_start, message, details, advice, .. } = self;
        json!({"stops_start": stops_start, "message": message, "details": details, "advice": advice})
    }
}

/// Exits with 0 if the member would start, with 1 if not, and with 2 if the source of the settings
/// cannot be read.
pub(crate) fn main(arguments: &[String], process_env: Environment) -> ExitCode {
    if let [first, flags @ ..] = arguments
        && first == "--remote"
    {
        return report(&check_remote(flags));
    }
    let sources: Vec<_> = arguments.iter().map_while(|argument| Source::parse(argument)).collect();
    let flags = &arguments[sources.len()..];
    if matches!(commandline::parse(flags), Err(UsageError::Help)) {
        print!("Usage:\n\n{USAGE}");
        return ExitCode::SUCCESS;
    }
    let mut invocation = match read_invocation(&sources, process_env) {
        Ok(invocation) => invocation,
        Err(reason) => {
            eprintln!("{reason}");
            return ExitCode::from(crate::EXIT_USAGE);
        }
    };
    invocation.flags.extend_from_slice(flags);
    let mut problems: Vec<_> = invocation.warnings.into_iter().map(Problem::warning).collect();
    let other_user = invocation.user.filter(|user| !user.assume());
    let godebug = invocation.variables.remove("GODEBUG").unwrap_or_default();
    problems.extend(check(
        &invocation.flags,
        &invocation.variables.into_iter().collect(),
        &godebug,
    ));
    report(&paths::for_member(problems, &invocation.provided_dirs, other_user.as_ref()))
}

/// The errors with which a member would not start. Its warnings are logged.
pub(crate) fn start_errors(options: &Options) -> Vec<StartError> {
    let errors = check_options(options);
    errors
        .into_iter()
        .map(|Problem { message, advice, .. }| StartError { message, advice })
        .collect()
}

fn report(problems: &[Problem]) -> ExitCode {
    let would_start = problems.iter().all(|problem| !problem.stops_start);
    // A tree of all problems would take many times the memory of their text.
    let problems: Vec<_> = problems.iter().map(|problem| problem.to_json().to_string()).collect();
    println!(r#"{{"problems":[{}],"starts":{would_start}}}"#, problems.join(","));
    if would_start { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Reads `text` as each kind of source, without access to files. Returns how many accept it.
pub(crate) fn parse_as_each_source(text: &str) -> usize {
    let [script, env_file] = [shell_script::read, env_file::read]
        .map(|read| read(text.as_bytes(), &mut Variables::new(), &mut Budget::default()));
    let unit = [text.replace("EnvironmentFile", "Unused")];
    let unit = unit::parse("etcd@1.service", "host", &unit, Budget::default());
    [script.is_ok(), env_file.is_ok(), unit.is_ok(), pod::parse(text).is_ok()]
        .into_iter()
        .map(usize::from)
        .sum()
}

/// The settings of the sources, which take the place of this process's own variables.
fn read_invocation(sources: &[Source<'_>], process_env: Environment) -> Result<Invocation, String> {
    if sources.is_empty() {
        let godebug = std::env::var("GODEBUG").map(|value| ("GODEBUG".to_owned(), value));
        return Ok(Invocation {
            variables: process_env.into_iter().chain(godebug).collect(),
            ..Invocation::default()
        });
    }
    let mut invocation = source::read(sources)?;
    invocation.variables.retain(|name, _| name.starts_with("ETCD_") || name == "GODEBUG");
    if let Some(directory) = &invocation.directory {
        let describe_error =
            |error| format!("{}: {}", directory.display(), gotext::os_error(&error));
        #[expect(
            clippy::disallowed_methods,
            reason = "no thread has started, and the process only checks settings"
        )]
        std::env::set_current_dir(directory).map_err(describe_error)?;
    }
    Ok(invocation)
}

fn check(arguments: &[String], environment: &Environment, godebug: &str) -> Vec<Problem> {
    let (flags, mut problems) = split_invalid_flags(arguments);
    match options::read(&flags, environment) {
        Ok(Action::Run(options)) => {
            let (errors, warnings) = warnings::collect(|| {
                let mut errors = check_options(&options);
                let godebug_error = godebug_problem(&options.config, godebug)
                    .filter(|new| errors.iter().all(|known| !known.message.contains(&new.message)));
                errors.extend(godebug_error);
                errors
            });
            problems.extend(errors.into_iter().chain(warnings));
        }
        Ok(Action::Version) => {
            problems.push(Problem::error("with --version, the server prints its version and ends"));
        }
        Err(OptionsError::Usage(error)) => problems.push(usage_problem(error)),
        Err(OptionsError::Variables { message, names }) => {
            problems.push(Problem { details: vec![names], ..Problem::error(message) });
        }
    }
    problems
}

/// Checks the command line of a running etcd member, whose variables and files are unknown. Flags
/// that no supported release has are skipped.
fn check_remote(arguments: &[String]) -> Vec<Problem> {
    let parsed = commandline::parse(&split_invalid_flags(arguments).0);
    let mut values = parsed.map(|parsed| commandline::values(&parsed)).unwrap_or_default();
    let has_file = values.non_empty(&table::CONFIG_FILE).is_some();
    let errors = former::resolve(&mut values, &mut Vec::new());
    if !has_file && !errors.is_empty() {
        return vec![Problem::error(errors.join("; "))];
    }
    // A member that has these flags takes its related settings from flags too.
    let is_complete = !has_file
        && values.given(&table::LISTEN_CLIENT_URLS).is_some()
        && values.given(&table::LISTEN_PEER_URLS).is_some();
    if !is_complete {
        return vec![Problem::warning("the settings are in variables or a file")];
    }
    let result = options::convert(&values)
        .and_then(|(config, ..)| config.check_enforcement().map_err(|error| error.to_string()));
    result.err().map(Problem::error).into_iter().collect()
}

/// Returns the arguments without the flags that the parser rejects, and its error for each. A real
/// startup fails at the first error.
fn split_invalid_flags(mut arguments: &[String]) -> (Vec<String>, Vec<Problem>) {
    let mut valid_flags = Vec::new();
    let mut problems = Vec::new();
    while let [first, rest @ ..] = arguments {
        let next = if first.contains('=') { None } else { rest.first() };
        let pair = &arguments[..1 + usize::from(next.is_some())];
        // A flag that is invalid on its own may take the next argument as its value.
        let result = match commandline::parse(&arguments[..1]) {
            Ok(_) => Ok(1),
            Err(_) => commandline::parse(pair).map(|_| pair.len()),
        };
        let arg_count = match result {
            Ok(arg_count) => {
                valid_flags.extend_from_slice(&arguments[..arg_count]);
                arg_count
            }
            Err(error) => {
                problems.push(usage_problem(error));
                1 + usize::from(next.is_some_and(|next| !next.starts_with('-')))
            }
        };
        arguments = &arguments[arg_count..];
    }
    (valid_flags, problems)
}

fn usage_problem(error: UsageError) -> Problem {
    match error {
        UsageError::Help => Problem::error("with --help, the server prints its help and ends"),
        UsageError::FlagError(FlagError { message, advice }) => {
            Problem { advice, ..Problem::error(message) }
        }
    }
}

/// The preflight checks only this process's own `GODEBUG`, and not for listeners with auto TLS.
fn godebug_problem(config: &server::Config, godebug: &str) -> Option<Problem> {
    if !config.has_client_tls_url() && !config.has_peer_tls_url() {
        return None;
    }
    let error = tls::check_godebug(godebug).err()?;
    Some(Problem::error(error.to_string()))
}

/// Runs the checks of `run` and of the member's launch, and returns their errors.
fn check_options(options: &Options) -> Vec<Problem> {
    options.log_diagnostics();
    if let Some(reason) =
        options.validation_error.clone().or(platform::Resources::check_variable().err())
    {
        return vec![Problem::error(reason)];
    }
    let launch_options = LaunchOptions::default();
    let problem = |error: LaunchError| {
        let advice = Some(options.config.advice_for(&error));
        let unwritable = Unwritable::of(&error);
        let mut problem = Problem { advice, unwritable, ..Problem::error(error.to_string()) };
        if matches!(error, LaunchError::Initial(_)) {
            problem
                .details
                .push("the member has no data here, so this is a first start".to_owned());
        }
        problem
    };
    let errors = options.config.preflight(&launch_options).into_iter().map(problem);
    errors.chain(options.log.outputs.iter().filter_map(paths::check_log_output)).collect()
}
