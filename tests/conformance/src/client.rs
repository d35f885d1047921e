//! Part `client`: runs a Go program that uses etcd's client library, with the real server and with
//! ours.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use harness::process;
use harness::{Outcome, run_both};

use super::Setup;

pub(super) fn run(setup: &Setup<'_>, outcome: &mut Outcome) -> Result<(), String> {
    let Setup { tools, quorate, work, .. } = *setup;
    let etcd = tools.bin("etcd");
    let check = |server: &Path, name: &str| {
        let mut command = Command::new(tools.bin("clientcheck"));
        command.arg("-server").arg(server).arg("-work").arg(work.join(name));
        process::run(&mut command, b"", Duration::from_secs(400))
    };
    // The program waits most of the time, so both runs take place at the same time.
    let (reference, actual) = run_both(|| check(&etcd, "real"), || check(quorate, "ours"));
    outcome.lines("client, real server", &reference?);
    outcome.lines("client, ours", &actual?);
    Ok(())
}
