//! Checks the hints of our etcdctl after wrong endpoints. They come from probes of the endpoint, so
//! they are tried with both servers.

use std::fs;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use harness::Outcome;
use harness::server::{Member, Server, initial_cluster};

use super::run_at_terminal;

/// How long a hint may take to be right. A member may not listen yet, and a probe gives up early on
/// a busy machine.
const LIMIT: Duration = Duration::from_secs(20);

pub(super) fn run(
    server: &Path,
    etcdctl: &Path,
    work: &Path,
    whose: &str,
    outcome: &mut Outcome,
) -> Result<(), String> {
    let _ = fs::remove_dir_all(work);
    let [plain, secure, alone, absent] =
        ["plain", "secure", "alone", "absent"].map(|name| Member::named(name, work.join(name)));
    let secure = Member { peer_scheme: "https", ..secure.secured() };
    let founders = initial_cluster([&alone, &absent]);
    let servers = [
        Server::start(server, &plain, &[])?,
        Server::start(server, &secure, &["--auto-tls", "--peer-auto-tls"])?,
        Server::launch(server, &alone, &["--initial-cluster", &founders])?,
    ];
    let tls = "--insecure-transport=false --insecure-skip-tls-verify";
    for (name, scheme, port, flags, expected) in [
        ("https at a plain port", "https://", plain.client_port, "", "speaks no TLS"),
        ("the port for peers", "", plain.peer_port, "", "is a member's port for peers"),
        ("http at a port with TLS", "", secure.client_port, "", "speaks TLS: --endpoints https://"),
        (
            "the port for peers with TLS",
            "https://",
            secure.peer_port,
            tls,
            "is it the port for clients",
        ),
        ("a founder that is alone", "", alone.client_port, "", "start a majority of the members"),
    ] {
        let endpoint = format!("--endpoints {scheme}127.0.0.1:{port} {flags}");
        let line =
            format!("{} {endpoint} --command-timeout 500ms --debug get a", etcdctl.display());
        outcome.case(&format!("ctl hint, {whose}: {name}"), wait_for_hint(&line, work, expected));
    }
    servers.into_iter().for_each(Server::kill);
    Ok(())
}

fn wait_for_hint(line: &str, work: &Path, expected: &str) -> Result<(), String> {
    let begun = Instant::now();
    loop {
        let text = run_at_terminal(line, work, "")?.text();
        if text.split_once("Hint: ").is_some_and(|(_, hint)| hint.contains(expected)) {
            return Ok(());
        }
        if begun.elapsed() > LIMIT {
            return Err(format!("no hint with {expected:?} in {text:?}"));
        }
        thread::sleep(Duration::from_millis(100));
    }
}
