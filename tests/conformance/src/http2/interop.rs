//! Runs grpc-go's interoperability cases. The server under test has the feature `interop`, which
//! adds their service.

use std::process::Command;
use std::time::Duration;

use harness::Outcome;
use harness::process;
use harness::server::{Member, Server};

use crate::Setup;

/// The timeout of a case, which itself may take a minute.
const TIMEOUT: Duration = Duration::from_secs(90);

pub(super) fn run(setup: &Setup<'_>, outcome: &mut Outcome) -> Result<(), String> {
    let client = setup.tools.build("http2", "interop", "./cmd/interop")?;
    // With any test among its targets, cargo chooses the features of the tests' build, so only the
    // crates from `api` on are compiled again.
    let quorate = harness::server_with("interop", &["--test", "url"], "debug")?;
    let list =
        process::run(Command::new(&client).arg("-list"), b"", TIMEOUT)?.success("interop")?;
    let member = Member::new(setup.work.join("interop"));
    let server = Server::start(&quorate, &member, &[])?;
    for case in list.lines() {
        for (kind, flags) in [("", [].as_slice()), (", compressed", &["-gzip"])] {
            let mut command = Command::new(&client);
            command.args(["-server", &server.endpoint(), "-case", case]).args(flags);
            let output = process::run(&mut command, b"", TIMEOUT)?;
            outcome.case(&format!("interop: {case}{kind}"), output.success(case).map(drop));
        }
    }
    server.stop()
}
