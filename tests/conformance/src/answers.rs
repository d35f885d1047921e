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
const LIMIT: Duration = Duration::from_secs(300);
/// The last line of a complete scenario.
const END: &str = "the end";

/// The responses of a server, in order, each with its name.
type Told = Vec<(String, String)>;

pub(super) fn run(setup: &Setup<'_>, outcome: &mut Outcome) -> Result<(), String> {
    let Setup { tools, part, ours, work, .. } = *setup;
    let exceptions = exceptions::read(tools, "answers.txt")?;
    let certificates = Certificates::make(&work.join("certificates"))?;
    let etcd = tools.bin("etcd");
    let stories: &[&str] = if part == "auth" { &AUTH } else { &TLS };
    let tell = |story: &str, server: &Path, name: &str| {
        let mut command = Command::new(tools.bin("answers"));
        command.arg("-server").arg(server);
        command.arg("-work").arg(work.join(name).join(story));
        command.arg("-certs").arg(certificates.folder()).arg(story);
        told(&process::run(&mut command, b"", LIMIT)?)
    };
    // Most of a scenario is waiting for servers to start, so two scenarios run at the same time,
    // each with both servers.
    let wanted = |story: &&&str| story.starts_with(&tools.only);
    let tell_both = |story: &&'static str| {
        let begun = Instant::now();
        let both = run_both(|| tell(story, &etcd, "etcd"), || tell(story, ours, "ours"));
        eprintln!("{part}: {story}: {:.1} s", begun.elapsed().as_secs_f64());
        (*story, both)
    };
    for (story, (theirs, ours)) in run_parallel(stories.iter().filter(wanted), 2, tell_both) {
        match (theirs, ours) {
            (Ok(theirs), Ok(ours)) => compare(part, story, &theirs, &ours, &exceptions, outcome),
            (Err(why), _) => outcome.case(&format!("{part} {story}, etcd"), Err(why)),
            (_, Err(why)) => outcome.case(&format!("{part} {story}, ours"), Err(why)),
        }
    }
    Ok(())
}

/// The lines of a scenario, which must have reached its end.
fn told(output: &process::Output) -> Result<Told, String> {
    let text = output.text();
    let mut lines: Vec<&str> = text.lines().collect();
    if output.code != 0 || lines.pop() != Some(END) {
        let why = String::from_utf8_lossy(&output.stderr);
        let last = lines.last().unwrap_or(&"its beginning");
        return Err(format!(
            "ended with {} behind {last:?}: {}",
            output.code,
            process::last_lines(&why, 5)
        ));
    }
    let line = |line: &str| match line.split_once('\t') {
        Some((name, answer)) => Ok((name.to_owned(), answer.to_owned())),
        None => Err(format!("a line without a name: {line:?}")),
    };
    lines.into_iter().map(line).collect()
}

fn compare(
    part: &str,
    story: &str,
    theirs: &Told,
    ours: &Told,
    exceptions: &[Exception],
    outcome: &mut Outcome,
) {
    for (at, (name, want)) in theirs.iter().enumerate() {
        let case = format!("{story}: {name}");
        // Both servers get the same requests, but the log is only read if something was refused.
        let got = match ours.get(at) {
            Some((own, got)) if own == name => Some(got),
            _ => ours.iter().find(|(own, _)| own == name).map(|(_, got)| got),
        };
        let result = match got {
            Some(got) if got == want => Ok(()),
            _ if is_known(exceptions, &case) => continue,
            Some(got) => Err(format!("\n    etcd: {}\n    ours: {}", cut(want), cut(got))),
            None => Err(format!("\n    etcd: {}\n    ours: nothing", cut(want))),
        };
        outcome.case(&format!("{part} {case}"), result);
    }
}

fn cut(answer: &str) -> String {
    answer.chars().take(700).collect()
}

#[cfg(test)]
mod tests {
    use super::told;
    use harness::process::Output;

    #[test]
    fn a_story_without_its_end_has_failed() {
        let output = |text: &str, code| Output { stdout: text.into(), code, ..Output::default() };
        let whole = told(&output("a\t1\nb\t\nthe end\n", 0));
        let expected = [("a", "1"), ("b", "")].map(|(name, answer)| (name.into(), answer.into()));
        assert_eq!(whole, Ok(expected.to_vec()));
        told(&output("a\t1\n", 0)).expect_err("no end");
        told(&output("a\t1\nthe end\n", 1)).expect_err("a bad exit");
    }
}
