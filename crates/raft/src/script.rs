//! Replays etcd's data-driven test scripts. This is a test harness and not meant for production.
//!
//! A script contains commands, each followed by `----` and the expected output. There are three
//! kinds, recognized by their commands: scripts for whole clusters (`interaction`), and those for
//! the small packages `quorum` and `confchange`. Commands, options and output are those of
//! etcd-io/raft's package rafttest and of its tests.

mod changes;
mod cluster;
mod directive;
mod interaction;
mod votes;

use std::fmt;

use directive::Directive;

/// The first command whose output differs from the script.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mismatch {
    /// Line number of the command, starting at 1.
    pub line: usize,
    /// The command with its arguments.
    pub command: String,
    /// The output in the script.
    pub expected: String,
    /// The actual output, or why the command failed.
    pub actual: String,
}

impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "line {}: {}", self.line, self.command)?;
        let expected: Vec<_> = self.expected.lines().collect();
        let actual: Vec<_> = self.actual.lines().collect();
        let pos = expected.iter().zip(&actual).take_while(|(e, a)| e == a).count();
        writeln!(f, "  first difference at line {} of the output", pos + 1)?;
        writeln!(f, "  - {}", expected.get(pos).unwrap_or(&"(end)"))?;
        write!(f, "  + {}", actual.get(pos).unwrap_or(&"(end)"))
    }
}

/// Why a command has no output to compare.
#[derive(Debug)]
enum Failure {
    /// An error of Raft or the storage. It is part of the output, so the script may expect it.
    Reported(String),
    /// The script itself is wrong.
    Fatal(String),
}

impl Failure {
    fn fatal(text: impl Into<String>) -> Self {
        Self::Fatal(text.into())
    }

    fn reported(error: impl fmt::Display) -> Self {
        Self::Reported(error.to_string())
    }
}

/// Replays one script from its text.
pub fn replay(text: &str) -> Result<(), Box<Mismatch>> {
    let directives = directive::parse(text)?;
    let uses_any = |names: &[&str]| directives.iter().any(|d| names.contains(&d.command.as_str()));
    if uses_any(&["committed", "vote"]) {
        run(&directives, votes::handle)
    } else if uses_any(&["simple", "enter-joint", "leave-joint"]) {
        let mut changes = changes::Changes::new();
        run(&directives, |directive| changes.handle(directive))
    } else {
        let mut env = cluster::Cluster::new();
        run(&directives, |directive| interaction::handle(&mut env, directive))
    }
}

/// Replays a script for a whole cluster and returns the [trace](crate::trace) of all members, with
/// one event in each string.
pub fn trace(text: &str) -> Result<Vec<String>, Box<Mismatch>> {
    let directives = directive::parse(text)?;
    let mut env = cluster::Cluster::traced();
    run(&directives, |directive| interaction::handle(&mut env, directive))?;
    Ok(env.events.unwrap_or_default())
}

fn run(
    directives: &[Directive],
    mut handle: impl FnMut(&Directive) -> Result<String, Failure>,
) -> Result<(), Box<Mismatch>> {
    for directive in directives {
        let mut actual = match handle(directive) {
            Ok(actual) => actual,
            Err(Failure::Reported(text)) => text,
            Err(Failure::Fatal(text)) => {
                return Err(directive.mismatch(format!("(failed: {text})")));
            }
        };
        if !actual.is_empty() && !actual.ends_with('\n') {
            actual.push('\n');
        }
        if actual != directive.expected {
            return Err(directive.mismatch(actual));
        }
    }
    Ok(())
}
