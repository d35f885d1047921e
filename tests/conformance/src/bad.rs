//! Part `bad`: hostile and broken clients. After each case an ordinary client must still be served.

use std::process::Command;
use std::time::Duration;

use harness::Outcome;
use harness::process;

use super::Setup;

pub(super) fn run(setup: &Setup<'_>, outcome: &mut Outcome) -> Result<(), String> {
    let Setup { tools, quorate, work, .. } = *setup;
    let mut command = Command::new(tools.bin("badinput"));
    command.arg("-server").arg(quorate).arg("-work").arg(work);
    let output = process::run(&mut command, b"", Duration::from_secs(400))?;
    outcome.lines("bad", &output);
    Ok(())
}
