//! `cargo xtask cases`: reproduces scenarios from etcd's users, with our server and with etcd.
//!
//! Each case is a script below `conformance/cases` that exits with 0 if the server has done what
//! the user needs.
//!
//! The scripts use fixed ports, so each case runs in a network namespace of its own where the
//! machine permits it. Elsewhere the cases run one after the other. Most of a case is waiting, so
//! several run at the same time.

#![expect(clippy::print_stderr, reason = "reports for people to read")]

mod case;

use std::fs;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use harness::process;
use harness::tools::{self, Alone, Tools};
use harness::{Outcome, our_binary, our_tool, run_parallel};
use lexopt::prelude::{Long, Value, ValueExt as _};

use case::Case;

const USAGE: &str =
    "usage: cargo xtask cases [--ours PATH] [--ref DIR] [--workers N] [--except NAME] [NAME...]
A name is that of a group or of a case, such as startup or long/full-disk.";
const WORKERS: usize = 4;
/// The timeout for one run of a script. The slowest one waits for five minutes.
const TIMEOUT: Duration = Duration::from_secs(900);
/// How many lines of a failed script's output the report shows.
const LAST_LINES: usize = 6;

#[derive(Default)]
struct Options {
    quorate: Option<PathBuf>,
    reference: Option<PathBuf>,
    workers: usize,
    only: Vec<String>,
    except: Vec<String>,
}

/// What all cases share.
struct CaseRunner {
    quorate: PathBuf,
    /// The directory with etcd's programs.
    reference: PathBuf,
    netns: Alone,
    /// The directory where outputs are kept.
    work: PathBuf,
}

fn main() -> ExitCode {
    harness::main(USAGE, parse, run)
}

/// Runs the selected cases and prints the report.
///
/// # Errors
/// If no case has such a name, or nothing can be run on this machine.
fn run(options: Options) -> Result<bool, String> {
    let started_at = Instant::now();
    let mut cases = select(&options.only)?;
    cases.retain(|case| !options.except.iter().any(|name| case.has_name(name)));
    let mut outcome = Outcome::default();
    let tools = match &options.reference {
        Some(_) => tools::folders()?,
        None => tools::prepare(&mut outcome.skipped)?,
    };
    let runner = CaseRunner::prepare(&tools, &options, &cases)?;
    let workers = if runner.netns.has_network { options.workers } else { 1 };
    let run_and_time = |case: &Case| {
        let started_at = Instant::now();
        let result = runner.run(case);
        let status = if result.is_ok() { "ok" } else { "FAIL" };
        eprintln!("cases: {:5.1} s {status} {}", started_at.elapsed().as_secs_f64(), case.name);
        (case.name.clone(), result)
    };
    for (name, result) in run_parallel(&cases, workers, run_and_time) {
        outcome.case(&name, result);
    }
    Ok(outcome.finish("cases", started_at))
}

/// Returns the cases with these names, or all if there are no names.
fn select(names: &[String]) -> Result<Vec<Case>, String> {
    let dir = harness::root().join("conformance/cases");
    let mut cases = case::find(&dir).map_err(|e| format!("{}: {e}", dir.display()))?;
    if let Some(name) = names.iter().find(|name| !cases.iter().any(|case| case.has_name(name))) {
        return Err(format!("there is no case {name}\n{USAGE}"));
    }
    cases.retain(|case| names.is_empty() || names.iter().any(|name| case.has_name(name)));
    Ok(cases)
}

fn parse(mut args: lexopt::Parser) -> Result<Options, lexopt::Error> {
    let mut options = Options { workers: WORKERS, ..Options::default() };
    while let Some(arg) = args.next()? {
        match arg {
            Long("ours") => options.quorate = Some(args.value()?.into()),
            Long("ref") => options.reference = Some(args.value()?.into()),
            Long("workers") => options.workers = args.value()?.parse::<NonZeroUsize>()?.get(),
            Long("except") => options.except.push(args.value()?.string()?),
            Value(name) => options.only.push(name.string()?),
            _ => return Err(arg.unexpected()),
        }
    }
    Ok(options)
}

impl CaseRunner {
    fn prepare(tools: &Tools, options: &Options, cases: &[Case]) -> Result<Self, String> {
        let reference = match &options.reference {
            Some(dir) => dir.clone(),
            None => {
                // The server of etcd's next release.
                tools.build("etcd38", "etcd38", ".")?;
                if cases.iter().any(|case| case.has_name("moving") || case.has_name("upgrade")) {
                    tools.release("3.5.37")?;
                }
                if cases.iter().any(|case| case.has_name("moving")) {
                    tools.release("3.6.18")?;
                }
                if cases.iter().any(|case| case.has_name("upgrade")) {
                    tools::our_releases()
                        .try_for_each(|commit| tools.our_release(commit).map(drop))?;
                }
                tools.programs().to_owned()
            }
        };
        let work = tools.work.join("cases");
        fs::create_dir_all(&work).map_err(|e| format!("{}: {e}", work.display()))?;
        let quorate = our_binary(options.quorate.clone())?;
        for tool in ["etcdctl", "etcdutl"] {
            our_tool(tool, &quorate, options.quorate.is_some())?;
        }
        Ok(Self { quorate, reference, netns: tools.alone()?, work })
    }

    fn run(&self, case: &Case) -> Result<(), String> {
        if case.runs_with_etcd {
            let result = self.run_script(case, &self.reference.join("etcd"), "etcd");
            result.map_err(|reason| format!("with etcd itself: {reason}"))?;
        }
        self.run_script(case, &self.quorate, "ours")
    }

    /// Runs the script of a case with this server, and keeps its output in a file with the ending
    /// `kind`.
    fn run_script(&self, case: &Case, server: &Path, kind: &str) -> Result<(), String> {
        let mut command = self.netns.command();
        // Combines both outputs into one text, as a terminal shows them.
        command.args(["bash", "-c", "exec bash \"$@\" 2>&1", "case"]);
        command.arg(&case.script).arg(server).arg(&self.reference);
        let output = process::run(&mut command, b"", TIMEOUT)?;
        let text = output.text();
        let log = self.work.join(format!("{}.{kind}", case.name.replace('/', "-")));
        fs::write(&log, &text).map_err(|e| format!("{}: {e}", log.display()))?;
        let reason = match output.code {
            0 => return Ok(()),
            -1 => "did not end in time".to_owned(),
            code => format!("ended with {code}"),
        };
        let last_lines = process::last_lines(&text, LAST_LINES);
        Err(format!("{reason}: {last_lines}\n    all of it: {}", log.display()))
    }
}
