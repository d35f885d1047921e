//! Each file whose messages name commands has a test that runs them, or a reason why none does.

use std::collections::BTreeSet;

use super::source::Source;
use super::{Finding, Text};

/// The list of the files with such commands. Its header describes the format.
const LIST: &str = "conformance/cases/remedies.txt";
const DOCTOR_CALLS: [&str; 3] = ["command(", "command_at(", "command_without("];
const TOOLS: [&str; 2] = ["etcdctl ", "etcdutl "];

/// Compares the list with the files of the product.
pub(super) fn check(texts: &[Text], product: &[&(&Text, Source)], findings: &mut Vec<Finding>) {
    let find = |path: &str| texts.iter().find(|text| text.path == path);
    let mut unlisted = BTreeSet::new();
    for (text, source) in product {
        if let Some(path) = text.path.strip_prefix("crates/")
            && !path.starts_with("sim/")
            && names_commands(text, source)
        {
            unlisted.insert(path);
        }
    }
    let lines = find(LIST).map_or("", |text| &text.content).lines();
    for (number, line) in (1..).zip(lines).filter(|(_, line)| !line.starts_with('#')) {
        let mut report = |message: String| findings.push(Finding::new(LIST, number, message));
        let (row, reason) = line.split_once(" # ").unwrap_or((line, ""));
        let words: Vec<&str> = row.split_whitespace().collect();
        let [path, tests @ ..] = &words[..] else { continue };
        if !unlisted.remove(path) {
            report(format!("{path} names no command: remove its row"));
        }
        if tests.is_empty() && reason.is_empty() {
            report(format!("{path} needs a test or a reason"));
        }
        for test in tests {
            if find(test).is_none()
                && find(&format!("conformance/cases/remedies/{test}.sh")).is_none()
            {
                report(format!("there is no test {test}"));
            }
        }
    }
    for path in unlisted {
        let message = format!("a message names a command: add `{path}` with a test or a reason");
        findings.push(Finding::new(LIST, 1, message));
    }
}

/// Looks for calls of our tools in literals, other commands with arguments between backticks, and
/// the commands that the doctor builds.
fn names_commands(text: &Text, source: &Source) -> bool {
    let content = text.content.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let in_literals = |part: &'static str| {
        content
            .match_indices(part)
            .map(|(at, _)| at)
            .filter(|at| source.prose.as_bytes()[*at] == b' ')
    };
    let is_other_command = |at: usize| {
        let rest = &content[at + 1..];
        let program = rest.split(' ').next().unwrap_or_default();
        rest.starts_with(|c: char| c.is_ascii_lowercase())
            && program.chars().all(|c| c.is_ascii_lowercase() || c == '-')
    };
    let is_doctor = text.path.starts_with("crates/doctor/");
    TOOLS.into_iter().any(|tool| in_literals(tool).next().is_some())
        || in_literals("`").any(is_other_command)
        || is_doctor && DOCTOR_CALLS.iter().any(|call| source.production.contains(call))
}

#[cfg(test)]
mod tests {
    use super::{LIST, Source, Text, check};

    #[test]
    fn a_command_needs_a_test_or_a_reason() {
        let content =
            "// `etcdctl get`\nconst A: &str = \"run `etcdctl defrag` or `df -h` for `key`\";";
        let file = Text { path: "crates/a.rs".to_owned(), content: content.to_owned() };
        for (row, expected) in [
            ("a.rs # It needs systemd.", None),
            ("", Some("add `a.rs`")),
            ("a.rs # It needs systemd.\nb.rs # It has moved.", Some("b.rs names no command")),
            ("a.rs", Some("needs a test or a reason")),
            ("a.rs gone", Some("there is no test gone")),
        ] {
            let list = Text { path: LIST.to_owned(), content: row.to_owned() };
            let mut findings = Vec::new();
            check(&[list], &[&(&file, Source::new(content))], &mut findings);
            assert_eq!(findings.len(), usize::from(expected.is_some()), "{row}");
            assert!(expected.is_none_or(|text| findings[0].message.contains(text)), "{findings:?}");
        }
    }
}
