//! Servers with TLS and RBAC, against which the libraries authenticate.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use harness::Outcome;
use harness::certificates::Certificates;
use harness::process;
use harness::server::{Member, Server};
use harness::tools::Tools;

use super::{Language, Place, judge_both};

const LIMIT: Duration = Duration::from_secs(120);
const ROOT: &str = "root:root";

/// The real server and ours.
pub(super) struct Pair {
    certificates: Certificates,
    servers: [Server; 2],
}

impl Pair {
    pub(super) fn start(tools: &Tools, binaries: [&Path; 2], work: &Path) -> Result<Self, String> {
        let certificates = Certificates::make(&work.join("certificates"))?;
        let start = |binary: &Path, name: &str| {
            let flags = certificates.open_server_flags();
            let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
            let member = Member::new(work.join(name)).secured();
            let server = Server::start(binary, &member, &flags)?;
            make_users(tools, &server, &certificates)?;
            Ok::<_, String>(server)
        };
        let real = start(binaries[0], "real").map_err(|why| format!("real server: {why}"))?;
        let ours = start(binaries[1], "ours").map_err(|why| format!("ours: {why}"))?;
        Ok(Self { certificates, servers: [real, ours] })
    }

    /// Runs the check of a language with both servers at the same time.
    pub(super) fn judge(
        &self,
        language: &Language,
        place: &Place,
        outcome: &mut Outcome,
    ) -> Result<(), String> {
        let check = |server: &Server| {
            let port = server.member.client_port;
            let mut command = language.secure(place, port, self.certificates.folder());
            process::run(&mut command, b"", LIMIT)
        };
        let [real, ours] = &self.servers;
        let title = format!("zoo, {} over TLS", language.name);
        judge_both(&title, || check(real), || check(ours), outcome)
    }
}

/// Makes root, and `alice`, who may read and write all keys that begin with `a/`.
fn make_users(tools: &Tools, server: &Server, certificates: &Certificates) -> Result<(), String> {
    let steps: [&[&str]; 8] = [
        &["role", "add", "r"],
        &["role", "grant-permission", "r", "readwrite", "a/", "--prefix"],
        &["user", "add", "alice:p"],
        &["user", "grant-role", "alice", "r"],
        &["user", "add", ROOT],
        &["role", "add", "root"],
        &["user", "grant-role", "root", "root"],
        &["auth", "enable"],
    ];
    for words in steps {
        let mut command: Command = tools.etcdctl(&server.endpoint());
        command.envs(certificates.etcdctl("root")).args(words);
        process::run(&mut command, b"", LIMIT)?.success(&words.join(" "))?;
    }
    Ok(())
}
