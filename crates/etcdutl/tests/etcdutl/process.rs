//! Waits for a process with a time limit.

use std::process::{Child, ExitStatus};

use testkit::eventually;

/// Waits until etcdutl has exited.
#[track_caller]
pub(crate) fn exit_status(etcdutl: &mut Child) -> ExitStatus {
    eventually("the end of etcdutl", || etcdutl.try_wait().expect("a child"))
}
