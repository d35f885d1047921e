//! Confines Linux-specific code to the `platform` crate and the systemd integration.
//!
//! `cargo xtask portable` finds what does not compile elsewhere. These rules find what compiles,
//! but works only on Linux.

use super::Finding;
use super::source::{Source, is_name};

/// The code that may be particular to Linux, as prefixes of paths. The simulator is a test program.
const EXEMPT: &[&str] = &[
    "crates/platform/",
    "crates/daemon/src/systemd",
    "crates/daemon/src/log/journal",
    "crates/sim/",
];

/// The beginnings of strings that name Linux or its files.
const LITERALS: &[&str] = &["\"/proc/", "\"/sys/", "\"linux\""];

/// Names that must not occur in code, each with the reason.
const NAMES: &[(&str, &str)] = &[
    ("linux", "it is particular to Linux"),
    ("libc", "its numbers and calls differ between systems"),
    ("setpriority_process", "on macOS it concerns the whole process"),
    ("fsync", "on macOS it is not durable; `sync_all` uses F_FULLFSYNC"),
    ("fdatasync", "macOS lacks it; `sync_data` uses F_FULLFSYNC"),
];

/// Checks a file that is part of the product.
pub(super) fn check(path: &str, text: &str, source: &Source, findings: &mut Vec<Finding>) {
    if !path.starts_with("crates/") || EXEMPT.iter().any(|prefix| path.starts_with(prefix)) {
        return;
    }
    let line_of =
        |offset: usize| 1 + text.as_bytes()[..offset].iter().filter(|byte| **byte == b'\n').count();
    let mut report = |offset: usize, construct: &str, reason: &str| {
        let message = format!("{construct}: {reason}; use or add a function of the crate platform");
        findings.push(Finding::new(path, line_of(offset), message));
    };
    for literal in LITERALS {
        for (offset, _) in
            text.match_indices(literal).filter(|(offset, _)| is_in_product(source, *offset))
        {
            report(offset, literal.trim_matches('"'), "it is particular to Linux");
        }
    }
    let code = &source.production;
    for (name, reason) in NAMES {
        for (offset, _) in code.match_indices(name) {
            let before = &code[..offset];
            let after = &code[offset + name.len()..];
            let is_in_path = before.ends_with("::") || after.starts_with("::");
            if is_in_path && !before.ends_with(is_name) && !after.starts_with(is_name) {
                report(offset, name, reason);
            }
        }
    }
}

/// Whether a string literal begins at `offset`, and the code that follows it is not a test.
fn is_in_product(source: &Source, offset: usize) -> bool {
    let is_literal = source.prose.as_bytes()[offset] == b' ';
    let next_code =
        source.code.bytes().enumerate().skip(offset).find(|(_, byte)| !byte.is_ascii_whitespace());
    is_literal
        && next_code.is_some_and(|(offset, byte)| source.production.as_bytes()[offset] == byte)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(path: &str, text: &str) -> Vec<usize> {
        let mut findings = Vec::new();
        check(path, text, &Source::new(text), &mut findings);
        findings.iter().map(|finding| finding.line).collect()
    }

    #[test]
    fn only_platform_systemd_comments_and_tests_may_name_what_linux_has() {
        let text = r#"fn a() { open(c"/proc/self/stat"); }
fn b() { read(format!("/sys/fs/{name}")); }
#[cfg(target_os = "linux")]
use std::os::linux::net;
fn c() { rustix::fs::fsync(file); }
// "/proc/" and std::os::linux
fn d(fsync: bool) { metrics::fsync_seconds(); platform::is_linux(); }
#[cfg(test)]
mod tests { fn e() { open("/proc/stat"); libc::getpid(); } }
"#;
        assert_eq!(lines("crates/rpc/src/a.rs", text), [1, 2, 3, 4, 5]);
        for path in ["crates/platform/src/a.rs", "crates/daemon/src/systemd.rs", "xtask/src/a.rs"] {
            assert_eq!(lines(path, text), [0; 0]);
        }
    }
}
