//! Part `ui`: tests the web UI of our `etcdctl ui` in Chromium, once with the real server behind it
//! and once with ours. Part `ui-million` measures it with a million keys in each.
//!
//! The scripts are in `conformance/ui`. Their libraries are installed like those of the part `zoo`.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use harness::Outcome;
use harness::certificates::Certificates;
use harness::process::{self, Output};
use harness::server::free_port;

use super::{Setup, zoo};

/// This part runs only if it is named, because it is a measurement and needs a quiet machine.
pub(super) const MILLION: &str = "ui-million";
const TIMEOUT: Duration = Duration::from_secs(1200);
/// Two ports for the member that all cases share, and six for a case's own cluster.
const PORTS: usize = 8;

pub(super) fn run(setup: &Setup<'_>, outcome: &mut Outcome) -> Result<(), String> {
    let Setup { tools, part, quorate, work, .. } = *setup;
    let source = tools.source.join("ui");
    let modules = match prepare(&source) {
        Ok(modules) => modules,
        Err(reason) => {
            outcome.skipped.push(format!("{part}: {reason}"));
            return Ok(());
        }
    };
    let etcd = tools.bin("etcd");
    let etcdctl = setup.our_tool("etcdctl")?;
    let script = |script: &str, server: &Path, name: &str| -> Result<Output, String> {
        let ports: Vec<String> = (0..PORTS).map(|_| free_port().to_string()).collect();
        Certificates::make(&work.join(name).join("certificates"))?;
        let mut node = Command::new("node");
        node.env("NODE_PATH", &modules).arg(source.join(script)).arg(server).arg(&etcdctl);
        process::run(node.arg(work.join(name)).arg(ports.join(",")).arg(&tools.only), b"", TIMEOUT)
    };
    if part != MILLION {
        let reference = || script("check.js", &etcd, "real");
        return zoo::check_both(part, reference, || script("check.js", quorate, "ours"), outcome);
    }
    for (server, name) in [(etcd.as_path(), "real"), (quorate, "ours")] {
        let report = script("million.js", server, name)?.success("million.js");
        let printed = report.map(|report| println!("{part}, {name}:\n{report}"));
        outcome.case(&format!("{part}, {name}"), printed);
    }
    Ok(())
}

/// Checks that the browsers are there, installs the libraries, and returns their directory.
///
/// # Errors
/// What is missing on this machine.
fn prepare(source: &Path) -> Result<PathBuf, String> {
    for browser in ["chromium", "firefox-esr"] {
        process::succeed(Command::new(browser).arg("--version"), Duration::from_secs(60))?;
    }
    zoo::node_modules(source.to_owned(), harness::root().join("target/conformance/ui"))
}
