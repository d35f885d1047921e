//! `cargo xtask fuzz parsers`: builds the targets in `fuzz` with the pinned compiler, and lets
//! libFuzzer generate their input.

use std::fs;
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::process::Command;

use lexopt::prelude::{Long, Value, ValueExt as _};

use crate::{cargo, root, target_dir};

const USAGE: &str = "usage: cargo xtask fuzz parsers [--release] [--seconds N] [--seed N] [--input FILE] [TARGET...]";

/// The instrumentation that guides libFuzzer. Unlike the sanitizers, it needs no nightly Rust.
const COVERAGE_FLAGS: &str = "-Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=3 \
    -Cllvm-args=-sanitizer-coverage-inline-8bit-counters -Cllvm-args=-sanitizer-coverage-pc-table \
    -Cllvm-args=-sanitizer-coverage-trace-compares";

struct Options {
    is_release: bool,
    /// The time for each target. libFuzzer would take 0 for no limit, and the seed 0 for a random
    /// one.
    seconds: NonZeroU32,
    seed: NonZeroU32,
    /// The only input, instead of generated ones.
    input: Option<PathBuf>,
    targets: Vec<String>,
}

/// Runs the named targets, or all. Returns true if none has failed.
pub(crate) fn run(arguments: &[String]) -> Result<bool, String> {
    let known_targets = all_targets().map_err(|err| format!("fuzz/fuzz_targets: {err}"))?;
    let options = parse(arguments, &known_targets)
        .map_err(|err| format!("{err}\n{USAGE}\ntargets: {}", known_targets.join(" ")))?;
    let dir = build(options.is_release)?;
    let mut failed = 0;
    for target in &options.targets {
        if !run_target(&dir, target, &options)? {
            failed += 1;
        }
    }
    println!("fuzz: {} passed, {failed} failed", options.targets.len() - failed);
    Ok(failed == 0)
}

fn all_targets() -> std::io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(root().join("fuzz/fuzz_targets"))? {
        names.extend(entry?.file_name().to_string_lossy().strip_suffix(".rs").map(str::to_owned));
    }
    names.sort();
    Ok(names)
}

fn parse(arguments: &[String], known_targets: &[String]) -> Result<Options, lexopt::Error> {
    let one = NonZeroU32::MIN;
    let mut options =
        Options { is_release: false, seconds: one, seed: one, input: None, targets: Vec::new() };
    let mut args = lexopt::Parser::from_args(arguments);
    while let Some(arg) = args.next()? {
        match arg {
            Long("release") => options.is_release = true,
            Long("seconds") => options.seconds = args.value()?.parse()?,
            Long("seed") => options.seed = args.value()?.parse()?,
            Long("input") => options.input = Some(args.value()?.into()),
            Value(name) if known_targets.iter().any(|target| name == target.as_str()) => {
                options.targets.push(name.string()?)
            }
            _ => return Err(arg.unexpected()),
        }
    }
    if options.targets.is_empty() {
        options.targets = known_targets.to_vec();
    }
    Ok(options)
}

/// Builds all targets, and returns the directory of their binaries.
fn build(is_release: bool) -> Result<PathBuf, String> {
    let host = Command::new("rustc").args(["--print", "host-tuple"]).output();
    let host = host.map_err(|err| format!("rustc: {err}"))?;
    let host = String::from_utf8_lossy(host.stdout.trim_ascii());
    let dir = target_dir().join("libfuzzer");
    let mut cargo = cargo();
    cargo.current_dir(root().join("fuzz")).env("RUSTFLAGS", COVERAGE_FLAGS);
    // With `--target`, build scripts and macros do not get the flags.
    cargo.args(["build", "--locked", "--target", &host, "--target-dir"]).arg(&dir);
    if is_release {
        cargo.arg("--release");
    }
    if !cargo.status().map_err(|err| format!("cargo: {err}"))?.success() {
        return Err("The fuzz targets cannot be built. They need a C++ compiler. If a crate's dependencies have changed, \
            run `cargo update --workspace` in the folder fuzz.".to_owned());
    }
    Ok(dir.join(&*host).join(if is_release { "release" } else { "debug" }))
}

fn run_target(dir: &Path, target: &str, options: &Options) -> Result<bool, String> {
    let finding = target_dir().join(format!("libfuzzer/{target}.input"));
    let mut fuzzer = Command::new(dir.join(target));
    fuzzer
        .arg(format!("-seed={}", options.seed))
        .arg(format!("-max_total_time={}", options.seconds));
    fuzzer.arg(format!("-exact_artifact_path={}", finding.display()));
    // An input that takes two minutes counts as a hang.
    fuzzer.args(["-timeout=120", "-print_funcs=0"]).args(&options.input);
    let output = fuzzer.output().map_err(|err| format!("{target}: {err}"))?;
    let log = String::from_utf8_lossy(&output.stderr);
    // libFuzzer begins its lines of progress with the number of inputs, as in `#4096`.
    let (progress, messages): (Vec<&str>, Vec<&str>) =
        log.lines().partition(|line| line.starts_with('#') && !line.starts_with("##"));
    println!("{target}, seed {}: {}", options.seed, progress.last().unwrap_or(&"one input"));
    if !output.status.success() {
        println!("{}", messages.join("\n"));
        let input = options.input.as_ref().unwrap_or(&finding).display();
        println!("FAIL {target}: repeat with `cargo xtask fuzz parsers {target} --input {input}`");
    }
    Ok(output.status.success())
}
