//! Prints the version of a tool: etcd's lines, and after them one with the version of this project.
//!
//! DIFF(etcd): etcd's tools do not have `--version`.

use crate::output;

const QUORATE_LINE: &str = concat!("quorate version: ", env!("CARGO_PKG_VERSION"));

/// Whether the arguments after the program's name are `--version` and nothing else.
#[must_use]
pub fn is_flag(arguments: &[Vec<u8>]) -> bool {
    matches!(arguments, [only] if only == b"--version")
}

/// Prints the output of `--version`.
pub fn print_for_flag(etcd_lines: &str) {
    output::line(&format!("{etcd_lines}\n{QUORATE_LINE}"));
}
