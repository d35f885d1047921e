//! Checks the hints of our etcdctl after wrong endpoints. They come from probes of the endpoint, so
//! they are tried with both servers.

use std::fs;
use std::path::Path;
use std::time::Duration;

use harness::server::{Member, Server, initial_cluster};
use harness::{Outcome, Wait};

use super::run_at_terminal;
use crate::scenario::ensure;

/// How long a hint may take to be right. A member may not listen yet, and a probe gives up early on
/// a busy machine.
const WAIT: Wait = Wait::new(Duration::from_secs(20)).every(Duration::from_millis(100));

pub(super) fn run(
    server: &Path,
    etcdctl: &Path,
    work: &Path,
    server_name: &str,
    outcome: &mut Outcome,
) -> Result<(), String> {
    let _ = fs::remove_dir_all(work);
    let [plaintext, secure, no_quorum, absent] =
        ["plain", "secure", "alone", "absent"].map(|name| Member::named(name, work.join(name)));
    let secure = Member { peer_scheme: "https", ..secure.secured() };
    let initial_members = initial_cluster([&no_quorum, &absent]);
    let servers = [
        Server::start(server, &plaintext, &[])?,
        Server::start(server, &secure, &["--auto-tls", "--peer-auto-tls"])?,
        Server::launch(server, &no_quorum, &["--initial-cluster", &initial_members])?,
    ];
    let tls = "--insecure-transport=false --insecure-skip-tls-verify";
    for (name, scheme, port, flags, expected) in [
        ("https at a plain port", "https://", plaintext.client_port, "", "speaks no TLS"),
        ("the port for peers", "", plaintext.peer_port, "", "is a member's port for peers"),
        ("http at a port with TLS", "", secure.client_port, "", "speaks TLS: --endpoints https://"),
        (
            "the port for peers with TLS",
            "https://",
            secure.peer_port,
            tls,
            "is it the port for clients",
        ),
        (
            "a founder that is alone",
            "",
            no_quorum.client_port,
            "",
            "start a majority of the members",
        ),
    ] {
        let endpoint = format!("--endpoints {scheme}127.0.0.1:{port} {flags}");
        let line =
            format!("{} {endpoint} --command-timeout 500ms --debug get a", etcdctl.display());
        outcome.case(
            &format!("ctl hint, {server_name}: {name}"),
            wait_for_hint(&line, work, expected),
        );
    }
    servers.into_iter().for_each(Server::kill);
    Ok(())
}

fn wait_for_hint(line: &str, work: &Path, expected: &str) -> Result<(), String> {
    WAIT.until(&format!("a hint with {expected:?}"), || {
        let text = run_at_terminal(line, work, "")?.text();
        let hint = text.split_once("Hint: ");
        ensure(hint.is_some_and(|(_, hint)| hint.contains(expected)), || format!("{text:?}"))
    })
}
