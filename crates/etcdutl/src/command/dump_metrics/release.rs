//! Finds or downloads the server whose metrics are listed.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

use platform::fs::Stat as _;

use crate::failure::{Failure, Result};

/// Where the etcd project publishes its releases.
const RELEASES: &str = "https://storage.googleapis.com/etcd";

/// The `etcd` next to this binary, or else the one in `PATH`.
pub(super) fn installed() -> PathBuf {
    let sibling = env::current_exe().ok().map(|tool| tool.with_file_name("etcd"));
    sibling.filter(|path| path.is_regular_file()).unwrap_or_else(|| "etcd".into())
}

/// Unpacks an official release into `dir`, and returns its server. curl downloads it, so the
/// machine's proxies apply.
pub(super) fn download(version: &str, dir: &Path) -> Result<PathBuf> {
    let has_valid_chars = version.chars().all(|c| c.is_ascii_alphanumeric() || ".-".contains(c));
    if !version.starts_with('v') || !has_valid_chars {
        return Err(Failure::new(format!(
            "--download-ver takes a release such as v3.6.8, not {version:?}"
        )));
    }
    let (system, architecture) = platform::go_target();
    // The `tar` of macOS also unpacks this format.
    let extension = if system == "darwin" { "zip" } else { "tar.gz" };
    let url = format!("{RELEASES}/{version}/etcd-{version}-{system}-{architecture}.{extension}");
    let archive = format!("etcd.{extension}");
    run(dir, "curl", &["-fsSL", "--proto", "=https", "--speed-time", "60", "-o", &archive, &url])
        .and_then(|()| run(dir, "tar", &["xf", &archive, "--strip-components=1"]))
        .map_err(Failure::context(&format!("failed to download {url}")))?;
    Ok(dir.join("etcd"))
}

fn run(dir: &Path, binary: &str, args: &[&str]) -> Result {
    let status = Command::new(binary)
        .current_dir(dir)
        .args(args)
        .status()
        .map_err(Failure::context(binary))?;
    if status.success() { Ok(()) } else { Err(Failure::new(format!("{binary}: {status}"))) }
}
