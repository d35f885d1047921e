//! Rules for single files.

use std::path::Path;

use super::Finding;
use super::manifest::DETERMINISTIC;
use super::source::{Mention, Source, mentions};
use super::words;

/// The maximum number of lines of code in a file, without its tests.
const FILE_LINES_MAX: usize = 1000;
/// `max_width` of rustfmt, which does not wrap comments itself.
const COMMENT_WIDTH_MAX: usize = 100;

/// What a deterministic crate must not name outside its tests, including everything below these
/// paths. Its `clippy.toml` denies single types, and [`super::manifest`] its dependencies. Clippy
/// cannot deny a module or a keyword, spare the tests, or keep its lint from being switched off.
const FORBIDDEN: &[&str] = &[
    "std::env",
    "std::fs",
    "std::net",
    "std::os",
    "std::process",
    "std::thread",
    "std::sync::LazyLock",
    "std::sync::mpsc",
    "async",
    "await",
    "clippy::all",
    "clippy::disallowed_types",
    "clippy::style",
];

/// Checks the rules for all text files.
pub(crate) fn check_text(path: &str, text: &str, findings: &mut Vec<Finding>) {
    // Test scripts contain the input and output of programs, so only their comments are checked.
    let is_script = path.ends_with(".txt");
    for (number, line) in (1..).zip(text.lines()) {
        let mut report =
            |message: &str| findings.push(Finding::new(path, number, message.to_owned()));
        if !is_script && line.ends_with([' ', '\t', '\r']) {
            report("blanks at the end of the line");
        }
        if is_prose(path, line) {
            words::check_line(line).iter().for_each(|message| report(message));
        }
        if borrows_source(path, line) {
            report("a module from another crate's folder: move it into tests/testkit");
        }
        if !is_script && names_machine_path(line) {
            report("an absolute path of one machine");
        }
    }
    if !text.is_empty() && !text.ends_with('\n') {
        findings.push(Finding::new(path, text.lines().count(), "no newline at the end".to_owned()));
    }
}

/// Whether `line` is a `#[path]` that leads out of the crate of the file.
fn borrows_source(path: &str, line: &str) -> bool {
    // Packages in `conformance` are outside the workspace, and a benchmark there must share our
    // counting allocator.
    let is_in_workspace = !path.starts_with("conformance/");
    let dirs_in_crate = path.matches('/').count().saturating_sub(2);
    is_in_workspace && line.starts_with("#[path = ") && line.matches("../").count() > dirs_in_crate
}

/// Whether a line is part of a document, or a comment. [`check_rust`] finds the comments of Rust.
fn is_prose(path: &str, line: &str) -> bool {
    let starts_with = |marks: &[&str]| marks.iter().any(|mark| line.trim_start().starts_with(mark));
    match path.rsplit('.').next() {
        Some("md") => true,
        Some("rs") => false,
        Some("go" | "java" | "js" | "proto") => starts_with(&["//", "/*", "* "]),
        _ => starts_with(&["# ", "\"\"\""]),
    }
}

/// Whether `line` contains an absolute path of one machine. The same directories in a longer path
/// or a URL do not count.
fn names_machine_path(line: &str) -> bool {
    line.match_indices('/').any(|(at, _)| {
        let dir = line[at + 1..].split_once('/').map_or("", |(dir, _)| dir);
        let is_inside =
            |c: char| c.is_alphanumeric() || matches!(c, '.' | '_' | '-' | '/' | '}' | ')');
        matches!(dir, "home" | "root" | "Users" | "work" | "tmp")
            && !line[..at].ends_with(is_inside)
    })
}

/// Checks a Rust file. `krate` is the crate's directory. `is_test` means that no part of the file
/// is in the product.
pub(crate) fn check_rust(
    path: &str,
    krate: &str,
    is_test: bool,
    source: &Source,
    findings: &mut Vec<Finding>,
) {
    let mut report =
        |line: usize, message: String| findings.push(Finding::new(path, line, message));
    let file_name = Path::new(path).file_name().and_then(|name| name.to_str()).unwrap_or_default();
    if file_name == "mod.rs" {
        report(1, "mod.rs: use name.rs beside the folder name".to_owned());
    }
    for word in [concat!("TO", "DO"), concat!("FIX", "ME")] {
        for number in lines_with(&source.prose, word) {
            report(number, format!("{word}: do it, or file an issue"));
        }
    }
    // The lints of the workspace do not reach the packages outside it, such as `fuzz`.
    for word in ["dbg!", "todo!", "unimplemented!"] {
        for number in lines_with(&source.code, word) {
            report(number, format!("{word} is for work in progress"));
        }
    }
    for (number, line) in (1..).zip(source.prose.lines()) {
        if line.contains('/')
            && let Some((_, comment)) = line.split_once("//")
        {
            words::check_line(comment).into_iter().for_each(|message| report(number, message));
        }
    }
    for number in wide_comments(&source.prose) {
        report(number, format!("wrap this comment at {COMMENT_WIDTH_MAX} columns"));
    }
    for number in packed_tuples(&source.code) {
        report(number, "several statements packed into a tuple: write one on a line".to_owned());
    }
    if is_test {
        return;
    }
    if path.ends_with("src/lib.rs") {
        check_head(&source.prose, &mut report);
    } else if path.ends_with("src/main.rs") && !source.prose.starts_with("//! ") {
        report(1, "the first line must say what the program is: `//! `".to_owned());
    }
    let lines = source.production.lines().filter(|line| !line.trim().is_empty()).count();
    if lines > FILE_LINES_MAX {
        report(1, format!("{lines} lines of code; {FILE_LINES_MAX} is the most"));
    }
    // The reference of metrics is generated from the declarations in the crate `metrics`.
    if matches!(krate, "rpc" | "server") {
        for call in ["Opts::new(", "IntGauge::new(", " Gauge::new(", "Counter::new("] {
            for number in lines_with(&source.production, call) {
                report(number, "declare this metric in crates/metrics/src/optional.rs".to_owned());
            }
        }
    }
    check_mentions(krate, source, &mut report);
}

/// The numbers of the comment lines that are too wide. Tables, code blocks and single words cannot
/// be wrapped.
fn wide_comments(text: &str) -> Vec<usize> {
    let mut wide = Vec::new();
    let mut is_code = false;
    for (number, line) in (1..).zip(text.lines()) {
        let Some(comment) = line.trim_start().strip_prefix("//") else { continue };
        let comment = comment.trim_start_matches(['/', '!']).trim_start();
        is_code ^= comment.starts_with("```");
        let can_wrap = !is_code && !comment.starts_with('|') && comment.contains(' ');
        if can_wrap && line.chars().count() > COMMENT_WIDTH_MAX {
            wide.push(number);
        }
    }
    wide
}

/// The numbers of the lines that contain `word`. Most texts contain none, which a search of the
/// whole text finds out faster than one of each line.
fn lines_with(text: &str, word: &str) -> impl Iterator<Item = usize> {
    let text = if text.contains(word) { text } else { "" };
    (1..).zip(text.lines()).filter(move |(_, line)| line.contains(word)).map(|(number, _)| number)
}

/// The numbers of the lines on which a statement of the form `let (a, b) = (x, y);` begins.
fn packed_tuples(code: &str) -> impl Iterator<Item = usize> {
    let is_packed = |at: &usize| {
        let (_, rest) = split_group(&code[at + "let ".len()..])?;
        let (values, rest) = split_group(rest.strip_prefix(" =")?.trim_start())?;
        Some(values.contains(',') && rest.starts_with(';'))
    };
    let statements = code.match_indices("let (").map(|(at, _)| at);
    let packed = statements.filter(move |at| is_packed(at) == Some(true));
    packed.map(|at| code[..at].matches('\n').count() + 1)
}

/// Splits code that begins with a parenthesis into what that encloses, and what follows.
fn split_group(code: &str) -> Option<(&str, &str)> {
    let inner = code.strip_prefix('(')?;
    let mut depth = 0_usize;
    for (at, byte) in inner.bytes().enumerate() {
        match byte {
            b'(' => depth += 1,
            b')' if depth == 0 => return Some((&inner[..at], &inner[at + 1..])),
            b')' => depth -= 1,
            _ => {}
        }
    }
    None
}

/// A `lib.rs` begins with its documentation: a paragraph that says what the crate is, which rustdoc
/// also shows in lists, and at least one more about how it is used.
fn check_head(text: &str, report: &mut impl FnMut(usize, String)) {
    let head: Vec<&str> = text.lines().take_while(|line| line.starts_with("//!")).collect();
    let first = head.iter().take_while(|line| line.len() > "//! ".len()).count();
    if first == 0 || head.len() < first + 2 {
        let message = "a lib.rs begins with `//! `: a paragraph that says what the crate is, and one about its use";
        report(1, message.to_owned());
    }
    if text.contains("\n\n//!") {
        report(head.len() + 1, "an empty line inside the head: write `//!`".to_owned());
    }
}

fn check_mentions(krate: &str, source: &Source, report: &mut impl FnMut(usize, String)) {
    let is_deterministic = DETERMINISTIC.contains(&krate);
    // In other crates, only these two are looked for.
    if !is_deterministic
        && !["::*", "unsafe"].iter().any(|pattern| source.production.contains(pattern))
    {
        return;
    }
    let paths = mentions(&source.production);
    let has_hasher = paths.iter().any(|m| m.path.ends_with("BuildHasherDefault"));
    for Mention { line, path } in &paths {
        if path.ends_with("::*") {
            report(*line, format!("{path}: name what you import"));
        }
        // Any crate can switch the lint `unsafe_code` off. Tests may count allocations, and
        // `testkit` has their allocator. `x509` calls AWS-LC.
        if path == "unsafe" && !matches!(krate, "platform" | "bolt" | "x509" | "testkit") {
            report(*line, "unsafe belongs into platform, bolt, x509 and testkit only".to_owned());
        }
        if !is_deterministic {
            continue;
        }
        let is_below = |root: &&&str| {
            path.strip_prefix(**root).is_some_and(|rest| rest.is_empty() || rest.starts_with("::"))
        };
        if path != "std::thread::panicking"
            && let Some(root) = FORBIDDEN.iter().find(is_below)
        {
            report(*line, format!("{krate} is deterministic and must not name {root}"));
        }
        let is_map = |name| matches!(name, Some("HashMap" | "HashSet"));
        let mut names = path.rsplit("::");
        let last = names.next();
        let owner = names.next();
        let is_random = is_map(owner) && matches!(last, Some("new" | "with_capacity"));
        if is_random || (is_map(last) && !has_hasher) {
            report(
                *line,
                format!("{path}: its order is random; use BTreeMap, or a hasher without a seed"),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Source, check_rust, check_text};

    fn check(krate: &str, text: &str) -> String {
        let mut findings = Vec::new();
        check_rust("a.rs", krate, false, &Source::new(text), &mut findings);
        findings.iter().map(|finding| format!("{finding}\n")).collect()
    }

    #[test]
    fn the_comments_of_each_language_are_checked() {
        for (path, line, expected) in [
            ("CHANGELOG.md", "Fixed on 2020-12-31.", 1),
            ("a.go", "\t// Whoever calls this waits.", 1),
            ("a.proto", "  // 0 for nobody.", 1),
            ("A.java", "/** Nobody reads. */", 1),
            ("a.py", "# Since 051055e.", 1),
            ("a.txt", "# Somebody waits.", 1),
            ("a.txt", "user add nobody ", 0),
            ("a.go", "user := \"nobody\"", 0),
        ] {
            let mut findings = Vec::new();
            check_text(path, &format!("{line}\n"), &mut findings);
            assert_eq!(findings.len(), expected, "{path}: {line}");
        }
    }

    #[test]
    fn the_server_declares_no_metrics() {
        for call in ["Opts::new", "IntGauge::new", "Gauge::new", "IntCounter::new"] {
            let code = format!("let metric = {call}(name, help);");
            assert!(check("server", &code).contains("a.rs:1: declare this metric"), "{call}");
            assert_eq!(check("metrics", &code), "");
        }
    }

    #[test]
    fn statements_are_not_packed_into_tuples() {
        for (statement, is_packed) in [
            ("let (a, mut b) = (f(1, 2), 3);", true),
            ("let (a, b) =\n    (f(), g());", true),
            ("let (a, b) = f(1, 2);", false),
            ("let (a, b) = (f(1, 2)).split();", false),
            ("let (Some(a), Some(b)) = (f(), g()) else { return };", false),
        ] {
            assert_eq!(
                check("server", statement).contains("a.rs:1: several"),
                is_packed,
                "{statement}"
            );
        }
    }

    #[test]
    fn modules_stay_in_their_crate() {
        for (path, module, expected) in [
            ("crates/a/tests/b.rs", "../examples/c.rs", 0),
            ("crates/a/tests/b/main.rs", "../../examples/c.rs", 0),
            ("crates/a/tests/b.rs", "../../d/src/c.rs", 1),
            ("fuzz/a/src/b.rs", "../../../crates/d/src/c.rs", 1),
        ] {
            let mut findings = Vec::new();
            check_text(path, &format!("#[path = \"{module}\"]\n"), &mut findings);
            assert_eq!(findings.len(), expected, "{path}: {module}");
        }
    }

    #[test]
    fn a_deterministic_crate_has_no_world() {
        for (text, message) in [
            ("use std::{fs, io};", "std::fs"),
            ("fn f() { std::thread::spawn(g); }", "std::thread"),
            ("async fn f() {}", "async"),
            ("use std::sync::{Arc, mpsc};", "std::sync::mpsc"),
            ("#[expect(clippy::disallowed_types)] struct A;", "clippy::disallowed_types"),
        ] {
            let expected = format!("a.rs:1: raft is deterministic and must not name {message}\n");
            assert_eq!(check("raft", text), expected, "{text}");
            assert_eq!(check("server", text), "", "{text}");
        }
        assert_eq!(
            check("raft", "use std::{io, time::Duration};\nfn f(rand: u8, thread: u8) {}"),
            ""
        );
        assert_eq!(check("raft", "#[cfg(test)]\nmod tests { use std::fs; }"), "");
    }

    #[test]
    fn the_protocols_have_no_socket_or_thread() {
        for krate in ["http2", "grpc"] {
            for word in ["std::net::TcpStream", "std::os::fd::OwnedFd", "std::thread::spawn"] {
                let output = check(krate, &format!("fn f() {{ {word}(); }}"));
                assert!(output.contains("is deterministic"), "{krate}: {word}");
            }
        }
    }

    #[test]
    fn maps_have_an_order() {
        assert!(check("wal", "use std::collections::HashMap;").contains("its order is random"));
        assert!(check("wal", "use std::collections::BTreeMap;").is_empty());
        let hashed = "use std::{collections::HashMap, hash::BuildHasherDefault};";
        assert_eq!(check("wal", hashed), "");
        let call = format!("{hashed}\nfn f() {{ HashMap::new(); }}");
        assert!(check("wal", &call).contains("a.rs:2: HashMap::new: its order is random"));
    }

    #[test]
    fn habits() {
        let todo = concat!("// TO", "DO: later\n");
        assert!(check("server", todo).starts_with("a.rs:1: "));
        assert_eq!(
            check("server", "fn f() { dbg!(1); }"),
            "a.rs:1: dbg! is for work in progress\n"
        );
        assert_eq!(check("server", "use a::*;"), "a.rs:1: a::*: name what you import\n");
        assert_eq!(
            check("server", "unsafe { f() }"),
            "a.rs:1: unsafe belongs into platform, bolt, x509 and testkit only\n"
        );
        let long = "x;\n".repeat(1001);
        assert_eq!(check("server", &long), "a.rs:1: 1001 lines of code; 1000 is the most\n");
        let tests = format!("#[cfg(test)]\nmod tests {{\n{long}}}");
        assert_eq!(check("server", &tests), "");
    }

    #[test]
    fn a_library_says_what_it_is() {
        let check = |text: &str| {
            let mut findings = Vec::new();
            check_rust("crates/x/src/lib.rs", "server", false, &Source::new(text), &mut findings);
            findings.iter().map(|finding| finding.line).collect::<Vec<_>>()
        };
        assert!(check("//! A log.\n//!\n//! Start with [`Log`].\n\nmod log;\n").is_empty());
        assert_eq!(check("mod log;\n"), [1]);
        assert_eq!(check("//! A log.\n\nmod log;\n"), [1]);
        assert_eq!(check("//! A log.\n//!\n//! It is short.\n\n//! More.\n"), [4]);
    }

    #[test]
    fn text_is_clean() {
        let check = |text: &str| {
            let mut findings = Vec::new();
            check_text("a.md", text, &mut findings);
            findings.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
        };
        assert_eq!(check("a\n\nb\n"), "");
        assert_eq!(
            check("a \nb"),
            "a.md:1: blanks at the end of the line; a.md:2: no newline at the end"
        );
        let place = format!("see {}home/me/notes\n", '/');
        assert_eq!(check(&place), "a.md:1: an absolute path of one machine");
        assert_eq!(check("https://example.com/home/x and src/work/y\n"), "");
    }

    #[test]
    fn only_comments_that_can_be_wrapped_are_too_wide() {
        let long = "word ".repeat(20);
        let text =
            format!("// {long}\n/// | {long}\n/// ```\n/// {long}\n/// ```\n//! {long}\n// a b");
        assert_eq!(super::wide_comments(&text), [1, 6]);
    }
}
