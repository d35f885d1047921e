//! Embeds the Git commit in the binary. It is here, and not in a crate below, so that a commit
//! makes Cargo compile this crate alone.

use std::env;
use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-env-changed=GIT_SHA");
    // A build from an archive can name its commit.
    let given = env::var("GIT_SHA").ok().filter(|sha| !sha.is_empty());
    let sha = given.or_else(commit).unwrap_or_else(|| "unknown".to_owned());
    println!("cargo::rustc-env=GIT_SHA={sha}");
}

/// The commit that is checked out, if this is a checkout of the project and not an archive that
/// lies in another one.
fn commit() -> Option<String> {
    let answer = git(&["rev-parse", "--show-prefix", "--short", "HEAD"])?;
    let sha = answer.strip_prefix("crates/etcd/\n")?.trim().to_owned();
    // It has a line for each change of what is checked out. Cargo would run this script each time
    // if it were missing.
    let log = git(&["rev-parse", "--git-path", "logs/HEAD"])?;
    if Path::new(log.trim()).exists() {
        println!("cargo::rerun-if-changed={}", log.trim());
    }
    Some(sha)
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8(output.stdout).ok())?
}
