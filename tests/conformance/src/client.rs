//! Part `client`: runs a Go program that uses etcd's client library, with the real server and with
//! ours.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use harness::process;
use harness::{Outcome, run_both};

use super::Setup;

pub(super) fn run(setup: &Setup<'_>, outcome: &mut Outcome) -> Result<(), String> {
    let Setup { tools, ours, work, .. } = *setup;
    let real = tools.bin("etcd");
    let check = |server: &Path, name: &str| {
        let mut command = Command::new(tools.bin("clientcheck"));
        command.arg("-server").arg(server).arg("-work").arg(work.join(name));
        process::run(&mut command, b"", Duration::from_secs(400))
    };
    // The program waits most of the time, so both runs take place at the same time.
    let (theirs, mine) = run_both(|| check(&real, "real"), || check(ours, "ours"));
    outcome.lines("client, real server", &theirs?);
    outcome.lines("client, ours", &mine?);
    Ok(())
}
