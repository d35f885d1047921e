//! This repository: its directories, and the binaries that it builds.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::process;

/// The root of the workspace.
#[must_use]
pub fn root() -> PathBuf {
    let manifest = Path::new(env!("CARGO_MANIFEST_DIR"));
    manifest.ancestors().nth(2).unwrap_or(manifest).to_path_buf()
}

/// The directory in which cargo builds the workspace.
#[must_use]
pub fn target_dir() -> PathBuf {
    root().join(std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()))
}

/// The cargo that has started this program.
#[must_use]
pub fn cargo() -> Command {
    Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
}

/// Finds a program in `PATH`.
#[must_use]
pub fn on_path(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    std::env::split_paths(&path).map(|dir| dir.join(name)).find(|file| file.is_file())
}

/// The server under test: the given one, or an up-to-date release build of this workspace.
///
/// # Errors
/// If the given server is not there, or the build fails.
pub fn our_binary(explicit: Option<PathBuf>) -> Result<PathBuf, String> {
    if let Some(path) = explicit {
        return path.canonicalize().map_err(|e| format!("--ours {}: {e}", path.display()));
    }
    release_build("etcd")
}

/// Another binary of ours: the one in the directory of a given server, or a release build.
///
/// # Errors
/// If the build fails.
pub fn our_tool(name: &str, server: &Path, explicit: bool) -> Result<PathBuf, String> {
    if explicit { Ok(server.with_file_name(name)) } else { release_build(name) }
}

/// Makes a release build of a binary, and returns its path.
///
/// # Errors
/// If the build fails.
pub fn release_build(name: &str) -> Result<PathBuf, String> {
    build_into(&target_dir(), &["--release"], "release", name)
}

/// Builds the server with a feature. `dir` is the part of the target directory where cargo puts it.
/// It shares the compiled crates of the other builds, but gets a directory of its own, because
/// other tests may be running the ordinary server.
///
/// # Errors
/// If the build fails.
pub fn server_with(feature: &str, options: &[&str], dir: &str) -> Result<PathBuf, String> {
    let options = [options, &["--features", feature]].concat();
    build_into(&target_dir().join(feature), &options, dir, "etcd")
}

fn build_into(target: &Path, options: &[&str], dir: &str, name: &str) -> Result<PathBuf, String> {
    eprintln!("conformance: cargo build --workspace {} --bin {name}", options.join(" "));
    let mut cargo = cargo();
    // With the features of the whole workspace, all binaries share their compiled dependencies.
    cargo.current_dir(root()).args(["build", "--workspace"]).args(options).args(["--bin", name]);
    cargo.arg("--target-dir").arg(target);
    if target != target_dir() {
        cargo.env("CARGO_BUILD_BUILD_DIR", target_dir());
    }
    process::run(&mut cargo, b"", Duration::from_secs(3600))?.success("cargo build")?;
    Ok(target.join(dir).join(name))
}

/// Waits until no other test binary uses a file or directory. The caller has it until the result is
/// dropped.
///
/// # Errors
/// If the lock beside it cannot be made.
pub fn lock(path: &Path) -> Result<File, String> {
    let mut name = path.as_os_str().to_owned();
    name.push(".lock");
    let take = || {
        path.parent().map(fs::create_dir_all).transpose()?;
        // The Kubernetes node of the chart's scenarios can only read the checkout, which is enough
        // for a lock that exists.
        let file = File::create(&name).or_else(|_| File::open(&name))?;
        file.lock().map(|()| file)
    };
    take().map_err(|e| format!("the lock of {}: {e}", path.display()))
}
