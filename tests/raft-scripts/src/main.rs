//! `cargo xtask raft-scripts [DIR]`: runs etcd's Raft scripts with the crate `raft`, and compares
//! the output.

#![expect(clippy::print_stdout, clippy::print_stderr, reason = "reports for people to read")]

use std::panic::{self, AssertUnwindSafe};
use std::path::Path;
use std::process::ExitCode;

use raft_scripts::Script;

fn main() -> ExitCode {
    let args: Vec<_> = std::env::args_os().skip(1).collect();
    let folder = match args.as_slice() {
        [] => None,
        [folder] => Some(Path::new(folder)),
        _ => {
            eprintln!("usage: cargo xtask raft-scripts [DIR]");
            return ExitCode::FAILURE;
        }
    };
    match raft_scripts::read(folder) {
        Ok(scripts) if run(&scripts) => ExitCode::SUCCESS,
        Ok(_) => ExitCode::FAILURE,
        Err(why) => {
            eprintln!("{why}");
            ExitCode::FAILURE
        }
    }
}

/// Runs the scripts. Prints the first difference of each that fails and, at the end,
/// `N passed, N failed`. True if there are scripts and all have passed.
fn run(scripts: &[Script]) -> bool {
    let mut failed = 0;
    for Script { name, text } in scripts {
        // A failed assertion in the library fails this script, and not the whole run.
        match panic::catch_unwind(AssertUnwindSafe(|| raft::script::replay(text))) {
            Ok(Ok(())) => continue,
            Ok(Err(mismatch)) => println!("{name}: {mismatch}"),
            Err(_) => println!("{name}: panicked"),
        }
        failed += 1;
    }
    println!("{} passed, {failed} failed", scripts.len() - failed);
    !scripts.is_empty() && failed == 0
}
