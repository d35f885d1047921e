//! Runs commands with a time limit.

use std::process::{Child, Command, ExitStatus};

use testkit::process::{self, Output};
use testkit::{PATIENCE, eventually, must};

/// Runs a command to its end, and fails the test if it hangs.
#[track_caller]
pub(crate) fn output_of(command: &mut Command) -> Output {
    let output = must(process::run(command, b"", PATIENCE));
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.code != -1, "waited {PATIENCE:?} in vain for the end of {command:?}:\n{stderr}");
    output
}

/// Waits until etcdutl has exited.
#[track_caller]
pub(crate) fn exit_status(etcdutl: &mut Child) -> ExitStatus {
    eventually("the end of etcdutl", || etcdutl.try_wait().expect("a child"))
}
