//! `etcd check-config`: reports in JSON whether a member would start with these settings.
//! `etcdctl doctor config` shows the result.
//!
//! The settings pass through the same code as at startup, and the warnings are the lines that this
//! code logs. No file is written, and no socket is opened.
//!
//! DIFF(etcd): etcd has no such command.

mod env_file;
mod pod;
mod source;
#[cfg(test)]
mod tests;
mod unit;
mod warnings;

use std::process::ExitCode;

use serde_json::{Value, json};
use server::{LaunchError, LaunchOptions};

use self::source::{Launch, Source};
use crate::commandline::{FlagError, UsageError};
use crate::options::{self, Options, OptionsError, Request};
use crate::{Environment, commandline};

pub(crate) const USAGE: &str = "  etcd check-config [--env-file=PATH... | --unit=NAME | --pod=PATH | --pid=ID] [flags]
    Print in JSON whether a server would start with these settings, without starting it. See also `etcdctl doctor config`.
";

/// An error or a warning about the settings.
#[derive(Debug, Default, PartialEq, Eq)]
struct Problem {
    stops_start: bool,
    message: String,
    details: Vec<String>,
    /// What to change, unless the message says it.
    advice: Option<String>,
}

impl Problem {
    fn error(message: impl Into<String>) -> Self {
        Self { stops_start: true, ..Self::warning(message) }
    }

    fn warning(message: impl Into<String>) -> Self {
        Self { message: message.into(), ..Self::default() }
    }

    fn to_json(&self) -> Value {
        let Self { stops_start, message, details, advice } = self;
        json!({"stops_start": stops_start, "message": message, "details": details, "advice": advice})
    }
}

/// Exits with 0 if the member would start, with 1 if not, and with 2 if the source of the settings
/// cannot be read.
pub(crate) fn main(arguments: &[String], process_env: Environment) -> ExitCode {
    let sources: Vec<_> = arguments.iter().map_while(|argument| Source::parse(argument)).collect();
    let flags = &arguments[sources.len()..];
    if matches!(commandline::parse(flags), Err(UsageError::Help)) {
        print!("Usage:\n\n{USAGE}");
        return ExitCode::SUCCESS;
    }
    let mut launch = match read_launch(&sources, process_env) {
        Ok(launch) => launch,
        Err(reason) => {
            eprintln!("{reason}");
            return ExitCode::from(crate::EXIT_USAGE);
        }
    };
    launch.flags.extend_from_slice(flags);
    let mut problems: Vec<_> = launch.warnings.into_iter().map(Problem::warning).collect();
    problems.extend(check(&launch.flags, &launch.variables.into_iter().collect()));
    let starts = problems.iter().all(|problem| !problem.stops_start);
    let problems: Vec<Value> = problems.iter().map(Problem::to_json).collect();
    println!("{}", json!({"starts": starts, "problems": problems}));
    if starts { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// The settings of the sources, which take the place of this process's own variables.
fn read_launch(sources: &[Source<'_>], process_env: Environment) -> Result<Launch, String> {
    if sources.is_empty() {
        return Ok(Launch { variables: process_env.into_iter().collect(), ..Launch::default() });
    }
    let mut launch = source::read(sources)?;
    launch.variables.retain(|name, _| name.starts_with("ETCD_"));
    if let Some(directory) = &launch.directory {
        let describe_error =
            |error| format!("{}: {}", directory.display(), gotext::os_error(&error));
        #[expect(
            clippy::disallowed_methods,
            reason = "no thread has started, and the process only checks settings"
        )]
        std::env::set_current_dir(directory).map_err(describe_error)?;
    }
    Ok(launch)
}

fn check(arguments: &[String], environment: &Environment) -> Vec<Problem> {
    let (flags, mut problems) = split_invalid_flags(arguments);
    match options::read(&flags, environment) {
        Ok(Request::Run(options)) => {
            let (errors, warnings) = warnings::collect(|| check_options(&options));
            problems.extend(errors.into_iter().chain(warnings));
        }
        Ok(Request::Version) => {
            problems.push(Problem::error("with --version, the server prints its version and ends"));
        }
        Err(OptionsError::Usage(error)) => problems.push(usage_problem(error)),
        Err(OptionsError::Variables { message, names }) => {
            problems.push(Problem { details: vec![names], ..Problem::error(message) });
        }
    }
    problems
}

/// Returns the arguments without the flags that the parser rejects, and its error for each. A real
/// startup fails at the first error.
fn split_invalid_flags(mut arguments: &[String]) -> (Vec<String>, Vec<Problem>) {
    let mut accepted = Vec::new();
    let mut problems = Vec::new();
    while let [first, rest @ ..] = arguments {
        let next = if first.contains('=') { None } else { rest.first() };
        let pair = &arguments[..1 + usize::from(next.is_some())];
        let result = commandline::parse(&arguments[..1]).map(|_| 1);
        let count = match result.or_else(|_| commandline::parse(pair).map(|_| pair.len())) {
            Ok(count) => {
                accepted.extend_from_slice(&arguments[..count]);
                count
            }
            Err(error) => {
                problems.push(usage_problem(error));
                1 + usize::from(next.is_some_and(|next| !next.starts_with('-')))
            }
        };
        arguments = &arguments[count..];
    }
    (accepted, problems)
}

fn usage_problem(error: UsageError) -> Problem {
    match error {
        UsageError::Help => Problem::error("with --help, the server prints its help and ends"),
        UsageError::FlagError(FlagError { message, advice }) => {
            Problem { advice, ..Problem::error(message) }
        }
    }
}

/// Runs the checks of `run` and of the member's launch, and returns their errors.
fn check_options(options: &Options) -> Vec<Problem> {
    options.log_diagnostics();
    if let Some(reason) = options.invalid.clone().or(platform::Resources::check_variable().err()) {
        return vec![Problem::error(reason)];
    }
    let launch = LaunchOptions::default().with_extra_settings(options.extra.clone());
    let problem = |error: LaunchError| {
        let advice = Some(options.config.advice_for(&error));
        let mut problem = Problem { advice, ..Problem::error(error.to_string()) };
        if matches!(error, LaunchError::Initial(_)) {
            problem
                .details
                .push("the member has no data here, so this is a first start".to_owned());
        }
        problem
    };
    options.config.launch_errors(&launch).into_iter().map(problem).collect()
}
