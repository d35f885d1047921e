//! The tasks that are programs of their own, in `tests`, `bench`, `dist` and `fuzz`.

use std::os::unix::process::CommandExt;
use std::process::Command;

/// An optimized build that is quick to make. Panics unwind, because a panic is a finding that must
/// not end the run. `sim` and `fuzz` have profiles that begin like this.
pub(crate) const QUICK_RELEASE: &[&str] =
    &["inherits=\"release\"", "lto=false", "codegen-units=16", "panic=\"unwind\""];

/// The command for a task with these arguments. `None` if no program has this name.
pub(crate) fn command(task: &str, args: &[String]) -> Option<Result<Command, String>> {
    let mut cargo = crate::cargo();
    cargo.arg("run");
    let args = match task {
        // These packages have the names of their tasks.
        "cases" | "chart" | "conformance" | "dist" | "faults" | "kube" | "manual" | "peers"
        | "power" | "raft-scripts" | "robustness" | "soak" | "suite" | "twins" => {
            cargo.args(["--package", task]);
            args
        }
        "bench" => {
            // `bench` measures latency with a client of its own.
            cargo.args(["--release", "--package", task]);
            args
        }
        "cost" => return Some(cost(args)),
        "fuzz" => match args {
            [target, args @ ..] if target == "http2" => {
                cargo.args(["--quiet", "--locked", "--package", "http2-fuzz"]);
                set_profile(&mut cargo, "fuzz", QUICK_RELEASE);
                args
            }
            _ => return Some(Err("usage: cargo xtask fuzz parsers|http2 [...]".to_owned())),
        },
        _ => return None,
    };
    cargo.arg("--").args(args);
    Some(Ok(cargo))
}

/// Builds `cost` with the features of the suites' release build, whose compiled crates are then
/// reused. `cargo run` cannot do that.
fn cost(args: &[String]) -> Result<Command, String> {
    let mut build = with_manifest_profile(crate::cargo());
    build.args(["build", "--release", "--workspace", "--bin", "cost"]);
    if !build.status().map_err(|err| format!("cargo: {err}"))?.success() {
        return Err("cost can't be built".to_owned());
    }
    let mut cost = with_manifest_profile(Command::new(crate::target_dir().join("release/cost")));
    cost.args(args);
    Ok(cost)
}

/// Keeps the environment from changing the settings on which the counts depend. They are removed
/// and not set, because cargo compiles everything again even if a setting only repeats its default.
fn with_manifest_profile(mut command: Command) -> Command {
    for setting in [
        "INCREMENTAL",
        "PROFILE_RELEASE_DEBUG",
        "PROFILE_RELEASE_LTO",
        "PROFILE_RELEASE_CODEGEN_UNITS",
    ] {
        command.env_remove(format!("CARGO_{setting}"));
    }
    command
}

/// Makes cargo build with a profile that Cargo.toml does not have.
pub(crate) fn set_profile(cargo: &mut Command, name: &str, settings: &[&str]) {
    cargo.args(["--profile", name]);
    for setting in settings {
        cargo.arg("--config").arg(format!("profile.{name}.{setting}"));
    }
}

/// Runs the command in place of this process, so signals and the exit code need no forwarding.
/// Returns only if it can't be started.
pub(crate) fn replace_this_process(mut command: Command) -> Result<bool, String> {
    let error = command.exec();
    Err(format!("{}: {error}", command.get_program().display()))
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::{command, with_manifest_profile};

    #[test]
    fn cost_overrides_no_setting_of_the_release_build() {
        let mut cargo = Command::new("cargo");
        cargo.env("CARGO_PROFILE_RELEASE_LTO", "fat");
        assert!(with_manifest_profile(cargo).get_envs().all(|(_, value)| value.is_none()));
    }

    #[test]
    fn arguments_are_passed_on() {
        let command_line = |task: &str, args: &[&str]| {
            let args: Vec<String> = args.iter().map(|arg| (*arg).to_owned()).collect();
            let command = command(task, &args).expect("a program").expect("a command");
            let command_line = command.get_args().map(|word| word.to_string_lossy().into_owned());
            command_line.collect::<Vec<_>>().join(" ")
        };
        assert_eq!(command_line("faults", &["--seed", "7"]), "run --package faults -- --seed 7");
        assert_eq!(command_line("bench", &[]), "run --release --package bench --");
        assert!(command_line("fuzz", &["http2", "--threads", "1"]).ends_with(" -- --threads 1"));
        assert!(command("nothing", &[]).is_none());
        assert!(command("fuzz", &["http3".to_owned()]).is_some_and(|command| command.is_err()));
    }
}
