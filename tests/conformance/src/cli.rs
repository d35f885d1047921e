//! Part `cli`: runs scripts of etcdctl and etcdutl commands against the real server and then
//! against ours. Standard output, standard error and exit code of each command must be equal.
//!
//! The scripts are `conformance/cli.txt`, whose first lines explain their form, and
//! `conformance/ctl-auth.txt`.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use harness::Outcome;
use harness::process::{self, Output};
use harness::server::{Member, Server};
use harness::tools::Tools;

use super::Setup;
use super::normalise::normalise;

const SCRIPTS: [&str; 2] = ["cli.txt", "ctl-auth.txt"];

#[derive(Debug, Default, PartialEq)]
pub(super) struct Step {
    pub(super) line: usize,
    pub(super) text: String,
    pub(super) args: Vec<String>,
    /// Environment variables for this command alone.
    environment: Vec<(String, String)>,
    stdin: String,
    /// The name under which to remember the lease ID that the command prints.
    capture: Option<String>,
    /// The number of lines after which the command is ended.
    lines: Option<usize>,
    /// Whether the command's output is closed, so that it can't be written.
    closed: bool,
    /// Whether the command is interrupted after it has printed something.
    interrupt: bool,
    /// Whether only the official program runs this step, because ours is known to answer something
    /// else.
    pub(super) official: bool,
}

pub(super) struct CommandOutput {
    pub(super) stdout: String,
    pub(super) stderr: String,
    code: i32,
}

/// The programs with which a script is run.
#[derive(Clone, Copy)]
pub(super) struct Binaries<'a> {
    pub(super) tools: &'a Tools,
    pub(super) etcdctl: &'a Path,
    pub(super) server: &'a Path,
}

pub(super) fn run(setup: &Setup<'_>, outcome: &mut Outcome) -> Result<(), String> {
    let Setup { tools, quorate, work, .. } = *setup;
    // Both servers have the same identity, so that IDs derived from it can be compared.
    let member = Member::new(work.join("data"));
    let etcd = tools.bin("etcd");
    let etcdctl = tools.bin("etcdctl");
    let binaries = Binaries { tools, etcdctl: &etcdctl, server: &etcd };
    for script in SCRIPTS {
        let mut steps = read(tools, script)?;
        if !tools.has_35() {
            steps.retain(|step| !step.args[0].ends_with("35"));
        }
        let expected = run_script(binaries, &member, work, &steps)?;
        eprintln!("cli: {} commands against the real server done", steps.len());
        let actual = run_script(Binaries { server: quorate, ..binaries }, &member, work, &steps)?;
        for (step, (want, got)) in steps.iter().zip(expected.iter().zip(&actual)) {
            outcome.case(&format!("{script}:{}: {}", step.line, step.text), compare(want, got));
        }
    }
    Ok(())
}

/// Reads the steps of a script from the sources.
pub(super) fn read(tools: &Tools, name: &str) -> Result<Vec<Step>, String> {
    let path = tools.source.join(name);
    let text = fs::read_to_string(&path).map_err(|e| format!("{}: {e}", path.display()))?;
    parse(&text).map_err(|reason| format!("{name}: {reason}"))
}

/// Runs all steps on a new member, one after the other.
pub(super) fn run_script(
    binaries: Binaries<'_>,
    member: &Member,
    work: &Path,
    steps: &[Step],
) -> Result<Vec<CommandOutput>, String> {
    let _ = fs::remove_dir_all(&member.dir);
    let files = work.join("files");
    let _ = fs::remove_dir_all(&files);
    fs::create_dir_all(&files).map_err(|e| format!("{}: {e}", files.display()))?;
    let server = Server::start(binaries.server, member, &[])?;
    server.wait_version("3.7.0")?;
    let mut substitutions = vec![(files.display().to_string(), "$DIR".to_owned())];
    let mut outputs = Vec::with_capacity(steps.len());
    for step in steps {
        let output = execute(binaries, &server.endpoint(), &files, step, &substitutions)?;
        if let Some(name) = &step.capture {
            capture_lease_id(&mut substitutions, name, &output)?;
        }
        outputs.push(CommandOutput {
            stdout: normalise_output(&output.stdout, &substitutions),
            stderr: normalise_output(&output.stderr, &substitutions),
            code: output.code,
        });
    }
    server.stop()?;
    Ok(outputs)
}

fn execute(
    binaries: Binaries<'_>,
    endpoint: &str,
    files: &Path,
    step: &Step,
    substitutions: &[(String, String)],
) -> Result<Output, String> {
    let binary = match step.args[0].as_str() {
        "ctl" => binaries.etcdctl.to_owned(),
        "utl" => binaries.tools.bin("etcdutl"),
        "ctl35" => binaries.tools.bin35("etcdctl"),
        "utl35" => binaries.tools.bin35("etcdutl"),
        other => return Err(format!("line {}: unknown program {other}", step.line)),
    };
    let expand = |text: &str| {
        let mut text = text.replace("$EP", endpoint);
        for (value, name) in substitutions {
            text = text.replace(name.as_str(), value);
        }
        text
    };
    let mut command = Command::new(binary);
    command.current_dir(files);
    command.args(step.args[1..].iter().map(|word| expand(word)));
    if step.args[0].starts_with("ctl") && !step.text.contains("--endpoints") {
        command.env("ETCDCTL_ENDPOINTS", endpoint);
    }
    command.envs(step.environment.iter().map(|(name, value)| (name, expand(value))));
    let stdin = expand(&step.stdin);
    if step.closed {
        return process::run_closed(&mut command, Duration::from_secs(20));
    }
    if step.interrupt {
        return process::run_interrupted(&mut command, Duration::from_secs(20));
    }
    process::run_lines(&mut command, stdin.as_bytes(), Duration::from_secs(20), step.lines)
}

/// Remembers the lease ID in the response, as hexadecimal (etcdctl's notation) and as decimal
/// (JSON).
fn capture_lease_id(
    substitutions: &mut Vec<(String, String)>,
    name: &str,
    output: &Output,
) -> Result<(), String> {
    let text = output.text();
    // In the keys of locks the ID has no leading zeros.
    let is_id = |word: &&str| {
        (13..=16).contains(&word.len()) && word.chars().all(|c| c.is_ascii_hexdigit())
    };
    let word = text.split([' ', '\n', '/', '"']).find(is_id);
    let word = word.ok_or_else(|| format!("no lease id for ${name} in {text:?}"))?;
    let id = u64::from_str_radix(word, 16).map_err(|e| e.to_string())?;
    substitutions.push((word.to_owned(), format!("${name}")));
    substitutions.push((id.to_string(), format!("#{name}")));
    Ok(())
}

fn normalise_output(bytes: &[u8], substitutions: &[(String, String)]) -> String {
    match std::str::from_utf8(bytes) {
        Ok(text) => normalise(text, substitutions),
        Err(_) => bytes.escape_ascii().to_string(),
    }
}

pub(super) fn compare(want: &CommandOutput, got: &CommandOutput) -> Result<(), String> {
    if want.code != got.code {
        let stderr = process::last_lines(&got.stderr, 2);
        return Err(format!("exit {} and not {}: {stderr}", got.code, want.code));
    }
    for (stream, want, got) in
        [("stdout", &want.stdout, &got.stdout), ("stderr", &want.stderr, &got.stderr)]
    {
        if want == got {
            continue;
        }
        let end = "(end)";
        let mut want_lines = want.lines();
        let mut got_lines = got.lines();
        loop {
            let a = want_lines.next().unwrap_or(end);
            let b = got_lines.next().unwrap_or(end);
            if a != b || a == end {
                return Err(format!("{stream} differs\n    etcd: {a}\n    ours: {b}"));
            }
        }
    }
    Ok(())
}

fn parse(script: &str) -> Result<Vec<Step>, String> {
    let mut steps = Vec::new();
    let mut lines = script.lines().enumerate();
    while let Some((index, line)) = lines.next() {
        let mut text = line.trim();
        if text.is_empty() || text.starts_with('#') {
            continue;
        }
        let mut step = Step { line: index + 1, text: text.to_owned(), ..Step::default() };
        if let Some(head) = text.strip_suffix("<<") {
            text = head;
            loop {
                let (_, line) =
                    lines.next().ok_or_else(|| format!("line {}: no end", step.line))?;
                if line == "<<" {
                    break;
                }
                step.stdin.push_str(line);
                step.stdin.push('\n');
            }
        }
        if let Some((head, name)) = text.rsplit_once(" => ") {
            step.capture = Some(name.trim().to_owned());
            text = head;
        }
        if let Some((head, count)) = text.rsplit_once(" %lines=") {
            step.lines =
                Some(count.trim().parse().map_err(|e| format!("line {}: {e}", step.line))?);
            text = head;
        }
        for (mark, flag) in [
            (" %closed", &mut step.closed),
            (" %interrupt", &mut step.interrupt),
            (" %official", &mut step.official),
        ] {
            if let Some(head) = text.trim_end().strip_suffix(mark) {
                *flag = true;
                text = head;
            }
        }
        step.args = split_args(text);
        while let Some((name, value)) = step.args.first().and_then(|word| word.split_once('=')) {
            step.environment.push((name.to_owned(), value.to_owned()));
            step.args.remove(0);
        }
        steps.push(step);
    }
    Ok(steps)
}

/// Splits at spaces. Single quotes keep a word together.
fn split_args(text: &str) -> Vec<String> {
    let mut args = Vec::new();
    let mut word: Option<String> = None;
    let mut quoted = false;
    for c in text.chars() {
        match c {
            '\'' => {
                quoted = !quoted;
                word.get_or_insert_default();
            }
            ' ' if !quoted => args.extend(word.take()),
            _ => word.get_or_insert_default().push(c),
        }
    }
    args.extend(word);
    args
}

#[cfg(test)]
mod tests {
    use super::{Step, parse};

    #[test]
    fn a_script_is_read_line_by_line() {
        let steps = parse(
            "# note\nctl put a ''\nctl txn -w json <<\nx\n\n<<\nctl watch 'a b' %lines=3\nctl l => L\nA=b ctl x %closed\n",
        );
        let word = |text: &str| text.split('|').map(str::to_owned).collect::<Vec<_>>();
        let step = |line, text: &str, split_args| Step {
            line,
            text: text.to_owned(),
            args: word(split_args),
            ..Step::default()
        };
        let expected = vec![
            step(2, "ctl put a ''", "ctl|put|a|"),
            Step { stdin: "x\n\n".to_owned(), ..step(3, "ctl txn -w json <<", "ctl|txn|-w|json") },
            Step { lines: Some(3), ..step(7, "ctl watch 'a b' %lines=3", "ctl|watch|a b") },
            Step { capture: Some("L".to_owned()), ..step(8, "ctl l => L", "ctl|l") },
            Step {
                environment: vec![("A".to_owned(), "b".to_owned())],
                closed: true,
                ..step(9, "A=b ctl x %closed", "ctl|x")
            },
        ];
        assert_eq!(steps, Ok(expected));
    }
}
