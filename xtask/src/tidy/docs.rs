//! Rules that keep documents and marks consistent with the code.

use std::collections::{BTreeMap, HashSet};
use std::path::Path;

use super::Finding;
use super::source::{first_word, is_name};

/// A code span that begins with one of these is a path of this repository.
pub(super) const DIRS: [&str; 8] =
    [".ci/", "bench/", "conformance/", "crates/", "docs/", "fuzz/", "tests/", "xtask/"];

/// The page that names each file with a mark of a difference from etcd.
pub(super) const DIFFERENCES: &str = "conformance/differences.md";

/// The words before a name that the code declares.
const KEYWORDS: [&str; 8] = ["const", "static", "struct", "enum", "trait", "fn", "mod", "type"];

/// Everything in the code with which documents are compared.
#[derive(Debug, Default)]
pub(crate) struct CodeIndex<'a> {
    /// The names after a keyword such as `struct`.
    declared: HashSet<&'a str>,
    /// The first words of indented lines. Variants of an enum have no keyword before their name.
    indented: HashSet<&'a str>,
    /// The marks `flow: NAME (i/n)`, with their places.
    flows: Vec<Flow>,
    /// The places where a difference from etcd is marked.
    differences: Vec<(String, usize)>,
}

/// A mark where one owner hands over to the next.
#[derive(Debug)]
pub(crate) struct Flow {
    path: String,
    line: usize,
    name: String,
    step: usize,
    steps: usize,
}

impl<'a> CodeIndex<'a> {
    /// Adds a Rust file.
    pub(crate) fn add(&mut self, path: &str, text: &'a str) {
        for (number, line) in (1..).zip(text.lines()) {
            let text = line.trim_start();
            if !text.starts_with("//") {
                if line.starts_with("    ") {
                    self.indented.insert(first_word(text));
                }
                let mut words = text.split(' ').peekable();
                while let Some(word) = words.next() {
                    if KEYWORDS.contains(&word) {
                        self.declared.extend(words.peek().map(|name| first_word(name)));
                    }
                }
                continue;
            }
            if text.contains("DIFF(etcd):") {
                self.differences.push((path.to_owned(), number));
            }
            let Some(mark) = text.strip_prefix("// flow: ") else { continue };
            let Some((name, step, steps)) = read_mark(mark) else { continue };
            let name = name.to_owned();
            self.flows.push(Flow { path: path.to_owned(), line: number, name, step, steps });
        }
    }

    /// Checks that `document` names each file that has a mark of a difference from etcd.
    pub(crate) fn check_differences(&self, document: &str, findings: &mut Vec<Finding>) {
        for (path, line) in &self.differences {
            if !document.contains(&format!("`{path}`")) {
                let message = format!("a difference from etcd that {DIFFERENCES} does not list");
                findings.push(Finding::new(path, *line, message));
            }
        }
    }

    /// Checks that each flow has each of its steps once.
    pub(crate) fn check_flows(&self, findings: &mut Vec<Finding>) {
        let mut flows: BTreeMap<&str, Vec<&Flow>> = BTreeMap::new();
        for flow in &self.flows {
            flows.entry(&flow.name).or_default().push(flow);
        }
        for (name, marks) in flows {
            let steps = marks[0].steps;
            for mark in &marks {
                let duplicates = marks.iter().filter(|other| other.step == mark.step).count();
                if duplicates > 1 || mark.steps != steps || mark.step > steps {
                    let message =
                        format!("flow {name}: step {} of {} does not fit", mark.step, mark.steps);
                    findings.push(Finding::new(&mark.path, mark.line, message));
                }
            }
            for step in (1..=steps).filter(|step| marks.iter().all(|mark| mark.step != *step)) {
                let message = format!("flow {name}: step {step} of {steps} is marked nowhere");
                findings.push(Finding::new(&marks[0].path, marks[0].line, message));
            }
        }
    }

    /// Checks that the paths, constants and types in a document's code spans exist, and that its
    /// links lead somewhere.
    pub(crate) fn check_document(
        &self,
        root: &Path,
        path: &str,
        text: &str,
        findings: &mut Vec<Finding>,
    ) {
        let dir = root.join(path);
        let dir = dir.parent().unwrap_or(root);
        for (number, line) in prose(text) {
            let mut report = |message: String| findings.push(Finding::new(path, number, message));
            for target in links(line) {
                let target = target.split('#').next().unwrap_or_default();
                if !target.is_empty() && !target.contains("://") && !dir.join(target).exists() {
                    report(format!("the link leads nowhere: {target}"));
                }
            }
            for span in spans(line) {
                let is_path = DIRS.iter().any(|dir| span.starts_with(dir));
                if is_path && !span.contains('*') && !root.join(span).exists() {
                    report(format!("there is no {span}"));
                }
                if is_item(span) && !self.has_item(span) {
                    report(format!("the code has no {span}"));
                }
            }
        }
    }

    /// Whether the code declares a name. Of a path like `a::b::C`, only the last part is checked.
    fn has_item(&self, span: &str) -> bool {
        let name = span.rsplit("::").next().unwrap_or(span);
        self.declared.contains(name) || (span.contains("::") && self.indented.contains(name))
    }
}

fn read_mark(mark: &str) -> Option<(&str, usize, usize)> {
    let (name, steps) = mark.split_once(" (")?;
    let (step, steps) = steps.split(')').next()?.split_once('/')?;
    Some((name, step.parse().ok()?, steps.parse().ok()?))
}

/// Whether a code span is a constant in capitals with an underscore, or a path such as
/// `raft::RawNode`.
fn is_item(span: &str) -> bool {
    let is_constant = span.contains('_')
        && span.chars().all(|c| c.is_ascii_uppercase() || c.is_ascii_digit() || c == '_')
        && !span.starts_with("ETCD_");
    let is_path = span.contains("::")
        && !span.starts_with("std::")
        && span.split("::").all(|part| !part.is_empty() && part.chars().all(is_name));
    is_constant || is_path
}

/// The numbered lines of a page that are not in a block of code.
pub(crate) fn prose(page: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut is_block = false;
    (1..).zip(page.lines()).filter(move |(_, line)| {
        let is_fence = line.trim_start().starts_with("```");
        is_block ^= is_fence;
        !is_fence && !is_block
    })
}

/// The texts between backticks.
fn spans(line: &str) -> impl Iterator<Item = &str> {
    line.split('`').skip(1).step_by(2)
}

/// The targets of `[text](target)`.
pub(crate) fn links(line: &str) -> impl Iterator<Item = &str> {
    line.split("](").skip(1).filter_map(|rest| rest.split_once(')').map(|(target, _)| target))
}

#[cfg(test)]
mod tests {
    use super::CodeIndex;
    use std::path::Path;

    fn document(code: &str, text: &str) -> String {
        let mut index = CodeIndex::default();
        index.add("a.rs", code);
        let mut findings = Vec::new();
        let root = Path::new(env!("CARGO_MANIFEST_DIR"));
        index.check_document(root, "README.md", text, &mut findings);
        findings.iter().map(|finding| format!("{finding}\n")).collect()
    }

    #[test]
    fn a_document_names_what_exists() {
        let code =
            "pub const QUEUE_MAX: usize = 1;\npub struct RawNode {}\nenum E {\n    Tick,\n}\n";
        assert_eq!(
            document(code, "`QUEUE_MAX`, `raft::RawNode`, `replica::Event::Tick`, `x`\n"),
            ""
        );
        assert_eq!(document(code, "\n`QUEUE_MIN`\n"), "README.md:2: the code has no QUEUE_MIN\n");
        assert_eq!(
            document(code, "`raft::RawNod`\n"),
            "README.md:1: the code has no raft::RawNod\n"
        );
        assert_eq!(document(code, "`docs/none.md`\n"), "README.md:1: there is no docs/none.md\n");
        assert_eq!(document(code, "[a](src/main.rs) [b](https://c/d)\n"), "");
        assert_eq!(
            document(code, "[a](gone.rs#x)\n"),
            "README.md:1: the link leads nowhere: gone.rs\n"
        );
        assert_eq!(document(code, "```text\n`docs/none.md`\n```\n"), "");
    }

    #[test]
    fn differences_are_listed() {
        let mut code = CodeIndex::default();
        code.add("a.rs", "fn f() {}\n    // DIFF(etcd): there it panics.\n");
        let mut findings = Vec::new();
        code.check_differences("in `a.rs`", &mut findings);
        assert!(findings.is_empty());
        code.check_differences("in `b.rs`", &mut findings);
        assert_eq!(
            findings[0].to_string(),
            "a.rs:2: a difference from etcd that conformance/differences.md does not list"
        );
    }

    #[test]
    fn flows_are_whole() {
        let check = |text: &str| {
            let mut code = CodeIndex::default();
            code.add("a.rs", text);
            let mut findings = Vec::new();
            code.check_flows(&mut findings);
            findings.iter().map(|finding| format!("{finding}\n")).collect::<String>()
        };
        assert_eq!(check("// flow: put (1/2)\n    // flow: put (2/2)\n"), "");
        assert_eq!(
            check("// flow: put (1/2)\n"),
            "a.rs:1: flow put: step 2 of 2 is marked nowhere\n"
        );
        assert_eq!(
            check("// flow: put (1/1)\n// flow: put (1/1)\n").lines().next(),
            Some("a.rs:1: flow put: step 1 of 1 does not fit")
        );
    }
}
