//! Builds binaries with the Go modules that `conformance/kube` names.
//!
//! All of them are compiled with Go's default flags, so they share their compiled packages with
//! each other and with `.ci/lint`.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use harness::process;

const TIMEOUT: Duration = Duration::from_secs(4 * 3600);

/// Builds a package, and returns the binary.
pub(crate) fn build(name: &str, package: &str) -> Result<PathBuf, String> {
    go(&["build"], name, package)
}

/// Builds the tests of a package, and returns the binary.
pub(crate) fn build_tests(name: &str, package: &str) -> Result<PathBuf, String> {
    // Vet would analyse all dependencies.
    go(&["test", "-c", "-vet=off"], name, package)
}

fn go(args: &[&str], name: &str, package: &str) -> Result<PathBuf, String> {
    let dir = harness::root().join("target/conformance/kube");
    fs::create_dir_all(&dir).map_err(|e| format!("{}: {e}", dir.display()))?;
    let what = format!("go {} {package}", args.join(" "));
    eprintln!("kube: {what}; the first time takes many minutes");
    let mut go = Command::new("go");
    go.current_dir(harness::root().join("conformance/kube"));
    // Linking is quicker without the data for debuggers.
    go.args(args).arg("-ldflags=-w").arg("-o").arg(dir.join(name)).arg(package);
    process::run(&mut go, b"", TIMEOUT)?.success(&what)?;
    Ok(dir.join(name))
}
