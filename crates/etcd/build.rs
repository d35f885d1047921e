//! Embeds the Git commit in the binary. This is done in the top-level crate, so that a new commit
//! rebuilds only that crate.

use std::env;
use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-env-changed=GIT_SHA");
    // A build from an archive can name its commit.
    let from_env = env::var("GIT_SHA").ok().filter(|sha| !sha.is_empty());
    let sha = from_env.or_else(commit).unwrap_or_else(|| "unknown".to_owned());
    println!("cargo::rustc-env=GIT_SHA={sha}");
}

/// The current commit, if this is a checkout of the project and not an archive unpacked inside
/// another repository.
fn commit() -> Option<String> {
    let output = git(&["rev-parse", "--show-prefix", "--short", "HEAD"])?;
    let sha = output.strip_prefix("crates/etcd/\n")?.trim().to_owned();
    // The reflog changes whenever `HEAD` moves. If it were missing, Cargo would rerun this script
    // on every build.
    let reflog = git(&["rev-parse", "--git-path", "logs/HEAD"])?;
    if Path::new(reflog.trim()).exists() {
        println!("cargo::rerun-if-changed={}", reflog.trim());
    }
    Some(sha)
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    if !output.status.success() {
        return None;
    }
    String::from_utf8(output.stdout).ok()
}
