//! The command `doctor`, which shows the findings of the crate `doctor`. Upstream etcdctl does not
//! have this command.

mod bundle;
mod config;
mod view;

use std::time::Duration;

use ::doctor::{Check, Options, Report, Verdict};
use client::Client;
use cobra::{Command, Flag, Kind};

use crate::exit::{BAD_CONNECTION, Exit};
use crate::printable::{escape, escape_json};
use crate::printer::Format;
use crate::session::{Action, Session};
use crate::{advice, output, terminal};

/// The exit codes of monitoring plugins.
const OK: u8 = 0;
const WARNING: u8 = 1;
const CRITICAL: u8 = 2;
const UNKNOWN: u8 = 3;

/// In a shorter observation, a healthy member could seem to lag.
const OBSERVATION_MIN: Duration = Duration::from_secs(1);

pub(crate) const COMMAND: Command<Action> = Command {
    subcommands: &[bundle::COMMAND, config::COMMAND],
    ..Command::<Action>::new("doctor", "Diagnoses cluster problems and suggests fixes", run)
        .long(LONG)
        .flags(FLAGS)
        .refusal_code(UNKNOWN)
        .extra()
};

const LONG: &str =
    "Runs read-only health checks on all cluster members, and suggests a fix for each problem.

The checks are reachability, quorum, members, versions, alarms, hashes, quota, forecast,
fragmentation, compaction, disk, network, elections, lag, descriptors, backup, protection,
settings, restart, certificates and peer-certificates.

The exit code is the first that applies: 2 for a critical finding, 1 for a warning, 3 if a
check could not run, and otherwise 0.
";

/// The commands of `migrate` have this flag too.
pub(super) const ALLOW_UNSAFE_RELEASE: Flag = Flag::switch(
    "allow-unsafe-release",
    "accept releases that can apply writes differently in a mixed cluster of etcd and quorate",
);

#[rustfmt::skip]
const FLAGS: &[Flag] = &[
    Flag::new("skip", Kind::List, "[]", "checks to skip"),
    Flag::new("observe", Kind::Duration, "3s", "how long to sample the members to measure database growth and replication lag"),
    Flag::new("max-hash-bytes", Kind::Uint, "268435456", "maximum database size for the KV hash check; etcd applies no writes while hashing (0 is no limit)"),
    ALLOW_UNSAFE_RELEASE,
];

fn run(session: &mut Session) -> Result<(), Exit> {
    let report = examine(session).map_err(with_unknown_code)?;
    print_report(session, &report, &view::summary(&report))
}

/// Monitoring must not mistake a failure of the command for a finding.
fn with_unknown_code(exit: Exit) -> Exit {
    Exit { code: UNKNOWN, ..exit }
}

fn examine(session: &mut Session) -> Result<Report, Exit> {
    session.expect_args(
        0,
        "doctor command accepts no arguments; `doctor config` checks a member's flags",
    )?;
    configure(session)?;
    let options = options(session)?;
    let client = connect(session)?;
    let spinner = terminal::spinner("Examining the cluster".to_owned());
    let report = session.wait(::doctor::examine(&client, &options));
    spinner.finish_and_clear();
    Ok(report)
}

fn configure(session: &mut Session) -> Result<(), Exit> {
    session.configure(&[])?;
    match session.printer.format {
        Format::Simple | Format::Json => Ok(()),
        _ => Err(Exit::arguments("doctor command has only the output formats simple and json")),
    }
}

fn options(session: &Session) -> Result<Options, Exit> {
    let find = |name: &String| {
        Check::find(name).ok_or_else(|| {
            let names = Check::ALL.map(Check::name).join(", ");
            Exit::arguments(format!("--skip: there is no check {name:?}; the checks are {names}"))
        })
    };
    let observation = session.input.duration("observe");
    if observation < OBSERVATION_MIN {
        return Err(Exit::arguments("--observe must be at least 1s"));
    }
    Ok(Options {
        skip: session.input.list("skip").iter().map(find).collect::<Result<_, _>>()?,
        hash_bytes_max: match session.input.uint("max-hash-bytes") {
            0 => u64::MAX,
            bytes => bytes,
        },
        observation,
        timeout: session.timeout(),
        allow_unsafe_release: session.input.bool(ALLOW_UNSAFE_RELEASE.name),
        variables: advice::access_variables(&session.input),
        ..Options::default()
    })
}

/// Authentication needs a quorum, and quorum loss must still be diagnosed. An authentication
/// failure is therefore not fatal.
fn connect(session: &Session) -> Result<Client, Exit> {
    let endpoints = session.endpoints();
    match (session.connect(endpoints), endpoints.first()) {
        (Err(Exit { code: BAD_CONNECTION, message }), Some(first)) => {
            let client = session.anonymous_client_at(first)?;
            // The client starts a task for each new endpoint.
            session.wait(async { client.set_endpoints(endpoints) })?;
            let reason = escape(&message.unwrap_or_default());
            output::stderr(&format!(
                "Warning: continuing without a login, which has failed: {reason}\n"
            ));
            Ok(client)
        }
        (result, _) => result,
    }
}

/// Prints a report, and exits with its exit code. `summary` is the last line of the text format.
fn print_report(session: &Session, report: &Report, summary: &str) -> Result<(), Exit> {
    if session.is_simple() {
        output::stdout(view::text(report, summary, terminal::Colorizer::stdout()).as_bytes());
    } else {
        let json = serde_json::to_string(report).expect("a report has only texts and lists");
        output::line(&escape_json(&json));
    }
    match exit_code(report) {
        OK => Ok(()),
        code => Err(Exit::silent(code)),
    }
}

fn exit_code(report: &Report) -> u8 {
    match report.verdict() {
        Verdict::Critical => CRITICAL,
        Verdict::Warning => WARNING,
        Verdict::Unknown => UNKNOWN,
        Verdict::Ok => OK,
    }
}
