//! Removes what our etcdctl adds on purpose to help, completion and errors. The official tool's
//! output is left as it is, so removing too much fails the comparison, too.

use crate::cli::{CommandOutput, Step};

/// The commands that the official tool lacks.
const ADDED_COMMANDS: [&str; 10] = [
    "apply",
    "doctor",
    "migrate",
    "scale",
    "self-heal",
    "settings",
    "standby",
    "top",
    "ui",
    "usage",
];

/// The beginning of the warning about words that the official tool ignores silently.
const ADDED_WARNING: &str = "Warning: the password has several words";

/// The flag that our `make-mirror` adds.
const MIRROR_FLAG: &str = "--extra-keys";

const LIST_TITLE: &str = "Additional Commands:\n";
const SUGGESTIONS_TITLE: &str = "\n\nDid you mean this?\n";

/// Our response to a step, without the additions.
pub(super) fn remove(step: &Step, mut output: CommandOutput) -> CommandOutput {
    if step.args.iter().any(|word| word.starts_with("__complete")) {
        output.stdout = without_lines(&output.stdout, is_added_command);
    }
    output.stdout = without_lock_flag(&without_list(&output.stdout));
    output.stderr = without_lock_flag(&output.stderr);
    output.stdout = without_lines(&output.stdout, |line| line.contains(MIRROR_FLAG));
    output.stderr = without_lines(&output.stderr, |line| line.contains(MIRROR_FLAG));
    let is_warning = |line: &str| line.starts_with(ADDED_WARNING);
    output.stderr = without_suggestions(&without_list(&without_lines(&output.stderr, is_warning)));
    output
}

fn is_added_command(line: &str) -> bool {
    line.split_whitespace().next().is_some_and(|name| ADDED_COMMANDS.contains(&name))
}

fn without_lines(text: &str, is_addition: impl Fn(&str) -> bool) -> String {
    text.split_inclusive('\n').filter(|line| !is_addition(line)).collect()
}

/// Removes our flag from the usage of `lock`, and the padding that its longer name adds to the
/// other flags.
fn without_lock_flag(text: &str) -> String {
    const FLAG: &str = "--keep-running";
    if !text.contains(FLAG) {
        return text.to_owned();
    }
    let padding = " ".repeat(FLAG.len() - "--ttl int".len());
    without_lines(text, |line| line.contains(FLAG))
        .replace(&format!("--help{padding}"), "--help")
        .replace(&format!("--ttl int{padding}"), "--ttl int")
}

/// Removes the paragraph of the usage that lists our commands, unless it has others.
fn without_list(text: &str) -> String {
    let is_list = |paragraph: &str| {
        let list = paragraph.strip_prefix(LIST_TITLE);
        list.is_some_and(|list| list.trim_end().lines().all(is_added_command))
    };
    text.split_inclusive("\n\n").filter(|paragraph| !is_list(paragraph)).collect()
}

/// Removes our commands from the suggestions, and the title if no others are left.
fn without_suggestions(text: &str) -> String {
    let Some((before, after)) = text.split_once(SUGGESTIONS_TITLE) else { return text.to_owned() };
    let after = without_lines(after, is_added_command);
    let title = if after.starts_with('\t') { SUGGESTIONS_TITLE } else { "" };
    format!("{before}{title}{after}")
}
