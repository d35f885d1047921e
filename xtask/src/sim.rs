//! `cargo xtask sim` and `cargo xtask crash`: build the simulator, optimized and with all checks,
//! and run seeds or power failures.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::programs::{QUICK_RELEASE, set_profile};
use crate::{root, target_dir};

/// Runs the simulator's program `sim` or `crash` with these arguments. Returns true if nothing has
/// failed. `sim --twice N [OPTIONS]` is handled here: it checks that N seeds give the same runs in
/// two processes.
pub(crate) fn run(program: &str, arguments: &[String]) -> Result<bool, String> {
    let path = build(program)?;
    if let [flag, seeds, options @ ..] = arguments
        && flag == "--twice"
        && program == "sim"
    {
        return check_determinism(&path, seeds, options);
    }
    let status = Command::new(path).args(arguments).status();
    status.map(|status| status.success()).map_err(|err| format!("{program}: {err}"))
}

/// Builds a program of the simulator, with the switches of the known bugs, and returns its path.
pub(crate) fn build(program: &str) -> Result<PathBuf, String> {
    let mut cargo = crate::cargo();
    cargo.current_dir(root()).args(["build", "--quiet", "--locked"]);
    cargo.args(["-p", "sim", "--bin", program, "--features", "known-bugs/switches"]);
    let with_checks = ["opt-level=2", "debug-assertions=true"];
    set_profile(&mut cargo, "sim", &[QUICK_RELEASE, &with_checks].concat());
    let status = cargo.status().map_err(|err| format!("cargo: {err}"))?;
    if !status.success() {
        return Err("the simulator can't be built".to_owned());
    }
    Ok(target_dir().join("sim").join(program))
}

/// Runs the same seeds in two processes at the same time, and compares their traces.
fn check_determinism(program: &Path, seeds: &str, options: &[String]) -> Result<bool, String> {
    let start = || {
        let mut command = Command::new(program);
        command.args(["--traces", "--threads", "1", "--seeds", seeds]).args(options);
        command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn()
    };
    let traces = |child: std::io::Result<std::process::Child>| {
        let output = child.and_then(std::process::Child::wait_with_output);
        let output = output.map_err(|err| format!("sim: {err}"))?;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        let lines = text.lines().filter(|line| line.contains(": trace "));
        Ok::<_, String>(lines.map(str::to_owned).collect::<Vec<_>>())
    };
    let one = start();
    let other = start();
    let one = traces(one)?;
    let other = traces(other)?;
    let mut same = 0;
    for (a, b) in one.iter().zip(&other) {
        if a == b {
            same += 1;
        } else {
            println!("{a}, but in another process {b}");
        }
    }
    let expected: usize = seeds.parse().map_err(|_| format!("{seeds} is not a number"))?;
    println!("twice: {same} passed, {} failed", expected.saturating_sub(same));
    Ok(same == expected)
}
