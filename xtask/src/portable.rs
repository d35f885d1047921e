//! `cargo xtask portable`: compiles and lints the code for macOS and Windows, on any machine.
//!
//! Nothing is linked or run. So the libraries in C are not needed, and their build scripts, which
//! would need a C compiler for each system, are replaced by the few values that their Rust code
//! reads.

use std::path::Path;
use std::process::Command;

/// Each target, with the crates that must compile for it.
const TARGETS: [(&str, &[&str]); 2] = [
    ("aarch64-apple-darwin", &["client", "raft", "raft-node", "etcdctl", "etcdutl", "etcd"]),
    ("x86_64-pc-windows-gnu", &["client", "raft", "raft-node", "etcdctl", "etcdutl"]),
];

pub(crate) fn run(root: &Path, args: &[String]) -> Result<bool, String> {
    if !args.is_empty() {
        return Err("usage: cargo xtask portable".to_owned());
    }
    let lock = std::fs::read_to_string(root.join("Cargo.lock"));
    let settings = build_script_overrides(&lock.map_err(|err| format!("Cargo.lock: {err}"))?)?;
    let mut passed = 0;
    let mut failed = 0;
    for (target, crates) in TARGETS {
        if let Err(reason) = install(root, target) {
            println!("!! skipped: {target} is not checked: {reason}");
            continue;
        }
        let mut clippy = crate::cargo();
        clippy.current_dir(root).args(["clippy", "--locked", "--keep-going", "--target", target]);
        // With the features of the whole workspace, a missing feature would go unnoticed.
        clippy.env("CARGO_RESOLVER_FEATURE_UNIFICATION", "selected");
        for setting in &settings {
            clippy.arg("--config").arg(format!("target.{target}.{setting}"));
        }
        for name in crates {
            clippy.args(["--package", name]);
        }
        let status = clippy.args(["--", "-D", "warnings"]).status();
        if status.map_err(|err| format!("cargo clippy: {err}"))?.success() {
            println!("ok   {target}: {}", crates.join(", "));
            passed += 1;
        } else {
            println!("FAIL {target}: see the errors above");
            failed += 1;
        }
    }
    println!("portable: {passed} passed, {failed} failed");
    Ok(failed == 0)
}

/// Cargo's settings that replace the build scripts of the libraries in C. Each begins with the
/// library's `links` name.
fn build_script_overrides(lock: &str) -> Result<[String; 4], String> {
    let version = lock.split_once("name = \"aws-lc-sys\"\nversion = \"");
    let version = version.and_then(|(_, rest)| rest.split('"').next());
    let aws_lc =
        format!("aws_lc_{}", version.ok_or("Cargo.lock has no aws-lc-sys")?.replace('.', "_"));
    Ok([
        // Selects the bindings that come with the crate, and says what they declare, as its build
        // script does.
        format!("{aws_lc}.rustc-cfg=['universal','aws_lc_has_native_private_seed']"),
        // The build script of aws-lc-rs only checks that this value exists.
        format!("{aws_lc}.include=''"),
        "mimalloc.rustc-env.RUST_MIMALLOC_INCLUDE_DIR=''".to_owned(),
        "zstd.rustc-cfg=[]".to_owned(),
    ])
}

/// Installs the standard library for a target, unless it is there.
fn install(root: &Path, target: &str) -> Result<(), String> {
    let mut rustc = Command::new("rustc");
    rustc.current_dir(root).args(["--print", "target-libdir", "--target", target]);
    let dir = rustc.output().map_err(|err| format!("rustc: {err}"))?.stdout;
    if Path::new(String::from_utf8_lossy(&dir).trim()).is_dir() {
        return Ok(());
    }
    match Command::new("rustup").current_dir(root).args(["target", "add", target]).status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("`rustup target add {target}` has ended with {status}")),
        Err(err) => Err(format!("its standard library is missing, and rustup does not run: {err}")),
    }
}
