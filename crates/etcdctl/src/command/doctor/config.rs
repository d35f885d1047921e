//! The `doctor config` command: checks whether quorate would start with these settings, by running
//! `etcd check-config`.

use std::env;
use std::path::{Path, PathBuf};
use std::process::{self, Stdio};

use cobra::{Command, Flag, Kind};
use doctor::{Finding, NotChecked, Report, Severity};
use platform::fs;

use crate::exit::{ERROR, Exit};
use crate::printable::escape;
use crate::server_binary::{self, CheckConfigOutput, Problem};
use crate::session::{Action, Session};

pub(super) const COMMAND: Command<Action> = Command::<Action>::new(
    "config [options] [-- <flags of the member>]",
    "Checks whether quorate would start with a member's configuration",
    run,
)
.long(LONG)
.flags(FLAGS)
.refusal_code(super::UNKNOWN);

const LONG: &str =
    "Checks whether quorate would start with a member's flags, environment, configuration
file, systemd unit, pod or process, and reports what to change. Nothing is started or written.

Run it on the member's machine, as its user and in its working directory, since it reads
the certificates and checks the permissions of the data and the logs. With --unit, root
takes on the unit's user. This shell's environment applies only to flags and --config-file.

The exit code is 2 if the server would not start, 1 if it would start with warnings,
3 if the settings could not be checked, and otherwise 0.
";

#[rustfmt::skip]
const FLAGS: &[Flag] = &[
    Flag::new("env-file", Kind::List, "[]", "the member's environment files, in systemd or shell syntax"),
    Flag::text("unit", "the name or path of the member's systemd unit"),
    Flag::text("pod", "the manifest of the member's pod"),
    Flag::text("pid", "the PID of the member's running process"),
    Flag::text("config-file", "the member's configuration file"),
    Flag::text("server", "path to quorate's etcd binary (default: next to etcdctl, or on PATH)"),
];

const CHECK: &str = "settings";

fn run(session: &mut Session) -> Result<(), Exit> {
    let CheckConfigOutput { starts, problems } =
        run_server_check(session).map_err(super::with_unknown_code)?;
    let mut findings: Vec<Finding> = problems.iter().map(finding).collect();
    findings.sort_by_key(|finding| finding.severity != Severity::Critical);
    let reason = "only a start shows whether the contents of the data, the ports and the other members can be used";
    let report = Report {
        passed: if findings.is_empty() { vec![CHECK] } else { Vec::new() },
        findings,
        not_checked: vec![NotChecked { check: "start", reason: reason.to_owned(), skipped: true }],
    };
    let summary = match starts {
        true => "The server accepts these settings.",
        false => "The server would not start with these settings.",
    };
    super::print_report(session, &report, summary)
}

fn finding(problem: &Problem) -> Finding {
    let advice = problem.advice.as_deref().unwrap_or(match problem.stops_start {
        true => "correct or remove the setting; `etcd --help` lists the flags",
        false => "the server starts anyway; check that this is what you mean",
    });
    Finding {
        check: CHECK,
        severity: if problem.stops_start { Severity::Critical } else { Severity::Warning },
        summary: escape(&problem.message),
        evidence: problem
            .details
            .iter()
            .map(|detail| escape(detail))
            .collect::<Vec<_>>()
            .join("\n"),
        remedy: doctor::comment(&escape(advice)),
    }
}

fn run_server_check(session: &mut Session) -> Result<CheckConfigOutput, Exit> {
    super::configure(session)?;
    let arguments = arguments(session)?;
    let server = find_server(&session.input.text("server"))?;
    let mut command = process::Command::new(server);
    server_binary::check_config(command.stdin(Stdio::inherit()), &arguments)
        .map_err(|reason| Exit::new(ERROR, reason).printable())
}

/// The arguments of `etcd check-config`.
fn arguments(session: &Session) -> Result<Vec<String>, Exit> {
    let files = session.input.list("env-file").iter();
    let mut arguments: Vec<String> = files.map(|path| format!("--env-file={path}")).collect();
    for source in ["unit", "pod", "pid"].into_iter().filter(|name| session.input.changed(name)) {
        arguments.push(format!("--{source}={}", session.input.text(source)));
    }
    if session.input.changed("config-file") {
        let path = session.input.text("config-file");
        fs::metadata(&path).map_err(|error| Exit::arguments(format!("{path}: {error}")))?;
        arguments.push(format!("--config-file={path}"));
    }
    for (index, arg) in session.args().iter().enumerate() {
        let arg = String::from_utf8(arg.clone())
            .map_err(|_| Exit::arguments("the member's flags are not in UTF-8"))?;
        // A copied command line begins with the binary.
        let is_binary = index == 0 && !arg.starts_with('-');
        if !is_binary {
            arguments.push(arg);
        }
    }
    let has_variables = env::vars_os().any(|(name, _)| is_server_variable(&name));
    if arguments.is_empty() && !has_variables {
        return Err(Exit::arguments(
            "there is nothing to check: give --unit, --pod, --pid, --env-file, --config-file, or the member's flags after --",
        ));
    }
    Ok(arguments)
}

fn is_server_variable(variable: &std::ffi::OsStr) -> bool {
    variable.as_encoded_bytes().starts_with(b"ETCD_")
}

fn find_server(configured: &str) -> Result<PathBuf, Exit> {
    if configured.is_empty() {
        let missing = || format!("{}; name it with --server", server_binary::NOT_FOUND);
        return server_binary::find().ok_or_else(|| Exit::arguments(missing()));
    }
    if !server_binary::is_quorate(Path::new(configured)).unwrap_or(false) {
        return Err(Exit::arguments(format!("--server: {configured:?} is not quorate's server")));
    }
    Ok(PathBuf::from(configured))
}
