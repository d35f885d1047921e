//! Rules that keep the manual in operators' words, readable in a terminal, and reachable from its
//! index and from messages.

use std::collections::BTreeMap;
use std::path::Path;

use super::docs::{links, prose};
use super::{Finding, Text};

const INDEX: &str = "docs/README.md";
/// The pages for developers.
const INTERNALS: &str = "docs/internals/";
/// Names of the code's parts that mean nothing to an operator.
const INTERNAL_TERMS: [&str; 6] = ["front door", "core", "reactor", "promise", "piece", "pieces"];
/// The formatter cannot wrap a table's row. A longer one holds prose, which reads better as a list.
const ROW_COLUMNS_MAX: usize = 160;

/// Checks the pages below `docs`, and all that leads to a page.
pub(super) fn check(texts: &[Text], findings: &mut Vec<Finding>) {
    let pages = texts.iter().filter(|text| text.path.ends_with(".md"));
    let anchors: BTreeMap<&str, Vec<String>> =
        pages.map(|page| (page.path.as_str(), anchors(&page.content))).collect();
    let index = texts.iter().find(|text| text.path == INDEX).map_or("", |text| &text.content);
    for text in texts {
        let mut report = |line, message| findings.push(Finding::new(&text.path, line, message));
        if !text.path.ends_with(".md") {
            check_messages(text, &anchors, &mut report);
            continue;
        }
        check_links(text, &anchors, &mut report);
        check_rows(&text.content, &mut report);
        let Some(name) = text.path.strip_prefix("docs/") else { continue };
        if text.path != INDEX && !index.contains(&format!("]({name}")) {
            report(1, format!("{INDEX} does not lead to this page"));
        }
        if !text.path.starts_with(INTERNALS) {
            check_words(&text.content, &mut report);
        }
    }
}

/// The anchors that GitHub makes of a page's headings.
fn anchors(page: &str) -> Vec<String> {
    prose(page).filter(|(_, line)| line.starts_with('#')).map(|(_, line)| anchor(line)).collect()
}

fn anchor(heading: &str) -> String {
    let is_kept = |c: &char| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_');
    let anchor_text: String =
        heading.trim_start_matches('#').trim().chars().filter(is_kept).collect();
    anchor_text.to_lowercase().replace(' ', "-")
}

/// Checks that each link to a heading leads to one.
fn check_links(
    page: &Text,
    anchors: &BTreeMap<&str, Vec<String>>,
    report: &mut impl FnMut(usize, String),
) {
    for (number, line) in prose(&page.content) {
        for link in links(line) {
            let Some((file, anchor)) = link.split_once('#') else { continue };
            let Some(known_anchors) = anchors.get(resolve(&page.path, file).as_str()) else {
                continue;
            };
            if !known_anchors.iter().any(|known_anchors| known_anchors == anchor) {
                report(number, format!("the link leads to no heading: {link}"));
            }
        }
    }
}

/// The path, from the repository's root, of the file that a link in the page at `from` names.
pub(crate) fn resolve(from: &str, file: &str) -> String {
    if file.is_empty() {
        return from.to_owned();
    }
    let mut parts: Vec<&str> = from.split('/').collect();
    parts.pop();
    for part in file.split('/') {
        match part {
            ".." => drop(parts.pop()),
            _ => parts.push(part),
        }
    }
    parts.join("/")
}

/// Checks that each page which a message, an alert or a comment names exists, and has the section
/// that is quoted before it.
fn check_messages(
    text: &Text,
    pages: &BTreeMap<&str, Vec<String>>,
    report: &mut impl FnMut(usize, String),
) {
    // The tests of these rules name pages that do not exist.
    if text.path.starts_with("xtask/src/tidy/") || !text.content.contains("docs/") {
        return;
    }
    let is_in_path = |c: char| c.is_alphanumeric() || matches!(c, '/' | '-' | '.');
    for (number, line) in (1..).zip(text.content.lines()) {
        for word in line.split(|c| !is_in_path(c)).map(|word| word.trim_end_matches('.')) {
            let is_page =
                word.starts_with("docs/") && Path::new(word).extension() == Some("md".as_ref());
            if !is_page {
                continue;
            }
            match (pages.get(word), quoted_section(line, word)) {
                (None, _) => report(number, format!("there is no {word}")),
                (Some(anchors), Some(section)) if !anchors.contains(&anchor(section)) => {
                    report(number, format!("{word} has no section {section:?}"));
                }
                _ => {}
            }
        }
    }
}

/// The section in a line that says `"SECTION" in PAGE`, with single, double or escaped quotation
/// marks.
fn quoted_section<'a>(line: &'a str, page: &str) -> Option<&'a str> {
    let (before, _) = line.split_once(&format!(" in {page}"))?;
    let mark = before.chars().next_back().filter(|mark| matches!(mark, '"' | '\''))?;
    let (_, section) = before.strip_suffix(mark)?.rsplit_once(mark)?;
    Some(section.trim_end_matches('\\'))
}

fn check_rows(page: &str, report: &mut impl FnMut(usize, String)) {
    for (number, line) in prose(page) {
        if line.trim_start().starts_with('|') && line.chars().count() > ROW_COLUMNS_MAX {
            report(number, format!("shorten this row to {ROW_COLUMNS_MAX} columns, or use a list"));
        }
    }
}

/// Checks that a page has no insiders' words outside its code.
fn check_words(page: &str, report: &mut impl FnMut(usize, String)) {
    for (number, line) in prose(page) {
        let outside_code: String = line.split('`').step_by(2).collect();
        let words = outside_code.to_lowercase().replace(|c: char| !c.is_alphanumeric(), " ");
        for word in INTERNAL_TERMS {
            if format!(" {words} ").contains(&format!(" {word} ")) {
                report(number, format!("{word}: use a word that operators know"));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(files: &[(&str, &str)]) -> Vec<String> {
        let text = |(path, content): &(&str, &str)| Text {
            path: (*path).to_owned(),
            content: (*content).to_owned(),
        };
        let mut findings = Vec::new();
        check(&files.iter().map(text).collect::<Vec<_>>(), &mut findings);
        findings.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn links_and_messages_lead_to_pages_and_headings() {
        let reported = findings(&[
            (INDEX, "[a](tasks/a.md#1-run-etcdctl)\n[a](tasks/a.md#on-m1)\n"),
            (
                "docs/tasks/a.md",
                "## 1. Run `etcdctl`\n```sh\n# on m1\n```\n[up](../README.md#gone)\n",
            ),
            ("docs/tasks/b.md", "# B\n[top](#b)\n"),
            ("a.rs", "\"see docs/tasks/a.md.\"\n\"see docs/a.md\"\n"),
            (
                "b.rs",
                "'B' in docs/tasks/b.md\n'C' in docs/tasks/b.md\n\\\"D\\\" in docs/tasks/b.md\n",
            ),
        ]);
        let expected = [
            "docs/README.md:2: the link leads to no heading: tasks/a.md#on-m1",
            "docs/tasks/a.md:5: the link leads to no heading: ../README.md#gone",
            "docs/tasks/b.md:1: docs/README.md does not lead to this page",
            "a.rs:2: there is no docs/a.md",
            "b.rs:2: docs/tasks/b.md has no section \"C\"",
            "b.rs:3: docs/tasks/b.md has no section \"D\"",
        ];
        assert_eq!(reported, expected);
    }

    #[test]
    fn a_table_has_short_rows() {
        let row = |columns: usize| format!("| {} |\n", "µ".repeat(columns - 4));
        let long = row(ROW_COLUMNS_MAX + 1);
        let page = format!("{}{long}```text\n{long}```\n", row(ROW_COLUMNS_MAX));
        let expected = "a.md:2: shorten this row to 160 columns, or use a list";
        assert_eq!(findings(&[("a.md", &page)]), [expected]);
    }

    #[test]
    fn only_the_internals_have_insiders_words() {
        let page = "The front-door threads.\nA score, and `core`.\n";
        let index = (INDEX, "[a](tasks/a.md) [a](internals/a.md)");
        let reported = findings(&[index, ("docs/tasks/a.md", page), ("docs/internals/a.md", page)]);
        assert_eq!(reported, ["docs/tasks/a.md:1: front door: use a word that operators know"]);
    }
}
