//! Parts `auth` and `tls`: the program `answers` runs the same scenarios with etcd and with ours,
//! about users, permissions and tokens, and about certificates. It prints a line for each response,
//! and for what the server has logged about it. Each line must be equal.
//!
//! `conformance/answers.txt` lists the exceptions, with reasons.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use harness::certificates::Certificates;
use harness::process;
use harness::{Outcome, run_both, run_parallel};

use super::Setup;
use super::exceptions::{self, Exception, is_known};

const AUTH: [&str; 6] = ["users", "permissions", "tokens", "jwt", "jwt-options", "names"];
const TLS: [&str; 8] =
    ["clients", "hosts", "versions", "pages", "members", "files", "rotation", "automatic"];
/// The timeout for one scenario with one server.
const TIMEOUT: Duration = Duration::from_secs(300);
/// The last line of a complete scenario.
const END: &str = "the end";

/// The responses of a server, in order, each with its name.
type Transcript = Vec<(String, String)>;

pub(super) fn run(setup: &Setup<'_>, outcome: &mut Outcome) -> Result<(), String> {
    let Setup { tools, part, quorate, work, .. } = *setup;
    let exceptions = exceptions::read(tools, "answers.txt")?;
    let certificates = Certificates::make(&work.join("certificates"))?;
    let etcd = tools.bin("etcd");
    let scenarios: &[&str] = if part == "auth" { &AUTH } else { &TLS };
    let run_scenario = |scenario: &str, server: &Path, name: &str| {
        let mut command = Command::new(tools.bin("answers"));
        command.arg("-server").arg(server);
        command.arg("-work").arg(work.join(name).join(scenario));
        command.arg("-certs").arg(certificates.folder()).arg(scenario);
        parse_transcript(&process::run(&mut command, b"", TIMEOUT)?)
    };
    // Most of a scenario is waiting for servers to start, so two scenarios run at the same time,
    // each with both servers.
    let is_selected = |scenario: &&&str| scenario.starts_with(&tools.only);
    let run_with_both = |scenario: &&'static str| {
        let started_at = Instant::now();
        let both = run_both(
            || run_scenario(scenario, &etcd, "etcd"),
            || run_scenario(scenario, quorate, "ours"),
        );
        eprintln!("{part}: {scenario}: {:.1} s", started_at.elapsed().as_secs_f64());
        (*scenario, both)
    };
    for (scenario, (reference, quorate)) in
        run_parallel(scenarios.iter().filter(is_selected), 2, run_with_both)
    {
        match (reference, quorate) {
            (Ok(reference), Ok(quorate)) => {
                compare(part, scenario, &reference, &quorate, &exceptions, outcome)
            }
            (Err(reason), _) => outcome.case(&format!("{part} {scenario}, etcd"), Err(reason)),
            (_, Err(reason)) => outcome.case(&format!("{part} {scenario}, ours"), Err(reason)),
        }
    }
    Ok(())
}

/// The lines of a scenario, which must have reached its end.
fn parse_transcript(output: &process::Output) -> Result<Transcript, String> {
    let text = output.text();
    let mut lines: Vec<&str> = text.lines().collect();
    if output.code != 0 || lines.pop() != Some(END) {
        let reason = String::from_utf8_lossy(&output.stderr);
        let last = lines.last().unwrap_or(&"its beginning");
        return Err(format!(
            "ended with {} behind {last:?}: {}",
            output.code,
            process::last_lines(&reason, 5)
        ));
    }
    let line = |line: &str| match line.split_once('\t') {
        Some((name, response)) => Ok((name.to_owned(), response.to_owned())),
        None => Err(format!("a line without a name: {line:?}")),
    };
    lines.into_iter().map(line).collect()
}

fn compare(
    part: &str,
    scenario: &str,
    reference: &Transcript,
    quorate: &Transcript,
    exceptions: &[Exception],
    outcome: &mut Outcome,
) {
    for (index, (name, want)) in reference.iter().enumerate() {
        let case = format!("{scenario}: {name}");
        // Both servers get the same requests, but the log is only read if something was rejected.
        let got = match quorate.get(index) {
            Some((actual_name, got)) if actual_name == name => Some(got),
            _ => quorate.iter().find(|(actual_name, _)| actual_name == name).map(|(_, got)| got),
        };
        let result = match got {
            Some(got) if got == want => Ok(()),
            _ if is_known(exceptions, &case) => continue,
            Some(got) => Err(format!("\n    etcd: {want:.700}\n    ours: {got:.700}")),
            None => Err(format!("\n    etcd: {want:.700}\n    ours: nothing")),
        };
        outcome.case(&format!("{part} {case}"), result);
    }
}

#[cfg(test)]
mod tests {
    use super::parse_transcript;
    use harness::process::Output;

    #[test]
    fn a_story_without_its_end_has_failed() {
        let output = |text: &str, code| Output { stdout: text.into(), code, ..Output::default() };
        let whole = parse_transcript(&output("a\t1\nb\t\nthe end\n", 0));
        let expected =
            [("a", "1"), ("b", "")].map(|(name, response)| (name.into(), response.into()));
        assert_eq!(whole, Ok(expected.to_vec()));
        parse_transcript(&output("a\t1\n", 0)).expect_err("no end");
        parse_transcript(&output("a\t1\nthe end\n", 1)).expect_err("a bad exit");
    }
}
