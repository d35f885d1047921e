//! Checks that targets with tests disabled in their manifest contain none, because cargo would skip
//! them silently.
//!
//! Cargo compiles a library or a program once more for its unit tests, and a library once more for
//! its doctests, even if there are none. So such a target says `doctest = false`, or `test = false`
//! and `bench = false`. The last is needed because `--all-targets` otherwise builds the unit tests
//! as benchmarks.

use super::source::{Source, first_word};
use super::{Finding, Text};

/// Code that contains one of these is a test, or is compiled only for tests.
const TEST_MARKS: [&str; 4] = ["#[test]", "::test]", "::test(", "#[cfg(test)]"];
/// Rustdoc takes a block for Rust if its tag is empty, or begins with one of these.
const RUST_TAGS: [&str; 7] =
    ["rust", "no_run", "should_panic", "compile_fail", "ignore", "edition", "test_harness"];

/// A section `[lib]` or `[[bin]]` of a manifest.
struct Target<'a> {
    is_library: bool,
    lines: Vec<&'a str>,
}

impl Target<'_> {
    fn value(&self, key: &str) -> Option<&str> {
        let mut pairs = self.lines.iter().filter_map(|line| line.split_once('='));
        let (_, value) = pairs.find(|(name, _)| name.trim() == key)?;
        Some(value.split('#').next()?.trim().trim_matches('"'))
    }

    /// The paths at which cargo looks for the target's first file, in the order in which it tries
    /// them.
    fn roots(&self) -> Vec<String> {
        let name = self.value("name").unwrap_or_default();
        match self.value("path") {
            Some(path) => vec![path.to_owned()],
            None if self.is_library => vec!["src/lib.rs".to_owned()],
            None => {
                vec![
                    format!("src/bin/{name}.rs"),
                    format!("src/bin/{name}/main.rs"),
                    "src/main.rs".to_owned(),
                ]
            }
        }
    }
}

/// Reports the tests and doctests that never run.
pub(super) fn check(texts: &[Text], rust: &[(&Text, Source)], findings: &mut Vec<Finding>) {
    for manifest in texts {
        let Some(dir) = manifest.path.strip_suffix("Cargo.toml") else { continue };
        for target in targets(&manifest.content) {
            let is_off = |key| target.value(key) == Some("false");
            let find = |root: &String| {
                rust.iter().find(|(text, _)| text.path.strip_prefix(dir) == Some(root))
            };
            let Some(root) = target.roots().iter().find_map(find) else { continue };
            for (text, source) in files(root, rust) {
                let first_lines =
                    [("test", first_test(source)), ("doctest", first_doctest(source))];
                for (key, line) in first_lines {
                    let Some(line) = line.filter(|_| is_off(key)) else { continue };
                    let message = format!(
                        "this {key} never runs: remove `{key} = false` from {}",
                        manifest.path
                    );
                    findings.push(Finding::new(&text.path, line, message));
                }
            }
        }
    }
}

fn targets(manifest: &str) -> Vec<Target<'_>> {
    let mut targets = Vec::new();
    let mut lines = manifest.lines().map(str::trim).peekable();
    while let Some(head) = lines.next() {
        if matches!(head, "[lib]" | "[[bin]]") {
            let section = std::iter::from_fn(|| lines.next_if(|line| !line.starts_with('[')));
            targets.push(Target { is_library: head == "[lib]", lines: section.collect() });
        }
    }
    targets
}

/// The first file of a target, and those of its modules. A library and a program may share a
/// directory.
fn files<'a, 'b>(
    root: &'a (&'b Text, Source),
    rust: &'a [(&'b Text, Source)],
) -> impl Iterator<Item = &'a (&'b Text, Source)> {
    let (first, source) = root;
    let dir = first.path.trim_end_matches(|c| c != '/');
    let modules: Vec<&str> = source.code.split("mod ").skip(1).map(first_word).collect();
    rust.iter().filter(move |(text, _)| {
        let module = text.path.strip_prefix(dir).map(first_word);
        text.path == first.path || module.is_some_and(|module| modules.contains(&module))
    })
}

fn first_test(source: &Source) -> Option<usize> {
    let is_test = |line: &str| TEST_MARKS.iter().any(|mark| line.contains(mark));
    source.code.lines().position(is_test).map(|at| at + 1)
}

/// The line of the first block of Rust in the documentation, or of an included page, which may have
/// such blocks.
fn first_doctest(source: &Source) -> Option<usize> {
    let mut is_in_block = false;
    let mut begins_paragraph = true;
    for (number, line) in (1..).zip(source.prose.lines()) {
        let line = line.trim_start();
        let Some(text) = line.strip_prefix("///").or_else(|| line.strip_prefix("//!")) else {
            if line.starts_with('#') && line.contains("doc = include_str!") {
                return Some(number);
            }
            begins_paragraph = true;
            continue;
        };
        let words = text.trim();
        if words.starts_with("```") || words.starts_with("~~~") {
            let tag = words.trim_start_matches(['`', '~', ' ']);
            let is_rust = tag.is_empty() || RUST_TAGS.iter().any(|rust| tag.starts_with(rust));
            if is_rust && !is_in_block {
                return Some(number);
            }
            is_in_block = !is_in_block;
        } else if begins_paragraph && !is_in_block && text.starts_with("     ") {
            // Markdown takes an indented paragraph for code.
            return Some(number);
        }
        begins_paragraph = words.is_empty();
    }
    None
}

#[cfg(test)]
mod tests {
    use super::{Source, Text, check};

    /// The places of the findings in the package `a`.
    fn places(manifest: &str, files: &[(&str, &str)]) -> Vec<String> {
        let text = |(path, content): &(&str, &str)| Text {
            path: format!("a/{path}"),
            content: (*content).to_owned(),
        };
        let files: Vec<Text> = files.iter().map(text).collect();
        let rust: Vec<_> = files.iter().map(|text| (text, Source::new(&text.content))).collect();
        let mut findings = Vec::new();
        check(&[text(&("Cargo.toml", manifest))], &rust, &mut findings);
        findings.iter().map(|finding| format!("{}:{}", finding.path, finding.line)).collect()
    }

    #[test]
    fn a_test_is_reported_only_in_a_target_without_tests() {
        let files = [
            ("src/lib.rs", "pub mod shared;\n// #[test]\n"),
            ("src/shared.rs", "mod deep;\n"),
            ("src/shared/deep.rs", "\n#[tokio::test]\nasync fn a() {}\n"),
            ("src/main.rs", "mod own;\n"),
            ("src/own.rs", "#[test]\nfn a() {}\n"),
            ("src/bin/b.rs", "#[cfg(test)]\nmod tests {}\n"),
            ("tests/a.rs", "#[test]\nfn a() {}\n"),
        ];
        assert_eq!(places("[lib]\ntest = false\n", &files), ["a/src/shared/deep.rs:2"]);
        assert_eq!(places("[[bin]]\nname = \"a\"\ntest = false\n", &files), ["a/src/own.rs:1"]);
        assert_eq!(places("[[bin]]\nname = \"b\"\ntest = false\n", &files), ["a/src/bin/b.rs:1"]);
        assert!(places("[lib]\ndoctest = false\n[[example]]\ntest = false\n", &files).is_empty());
    }

    #[test]
    fn a_doctest_is_reported_only_in_a_library_without_doctests() {
        for (code, line) in [
            ("//! A.\n//! ```\n//! a();\n//! ```\n", Some(2)),
            ("/// ```text\n///\n///     a\n/// ```\n    /// ```no_run\n", Some(5)),
            ("/// A.\n///\n///     a();\n", Some(3)),
            ("#[doc = include_str!(\"a.md\")]\n", Some(1)),
            ("/// ```text\n/// a\n/// ```\n// ```\n", None),
            ("/// - a\n///     b\n", None),
        ] {
            let files = [("src/lib.rs", code)];
            let expected = Vec::from_iter(line.map(|line| format!("a/src/lib.rs:{line}")));
            assert_eq!(places("[lib]\ndoctest = false\n", &files), expected, "{code}");
            assert!(places("[lib]\ntest = false\n", &files).is_empty(), "{code}");
        }
    }
}
