//! Servers with TLS and RBAC, against which the libraries authenticate.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use harness::Outcome;
use harness::certificates::Certificates;
use harness::process;
use harness::server::{Member, Server};
use harness::tools::Tools;

use super::{Dirs, Language, check_both};

const TIMEOUT: Duration = Duration::from_secs(120);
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
        let etcd = start(binaries[0], "real").map_err(|reason| format!("real server: {reason}"))?;
        let quorate = start(binaries[1], "ours").map_err(|reason| format!("ours: {reason}"))?;
        Ok(Self { certificates, servers: [etcd, quorate] })
    }

    /// Runs the check of a language with both servers at the same time.
    pub(super) fn check(
        &self,
        language: &Language,
        dirs: &Dirs,
        outcome: &mut Outcome,
    ) -> Result<(), String> {
        let check = |server: &Server| {
            let port = server.member.client_port;
            let mut command = language.secure(dirs, port, self.certificates.folder());
            process::run(&mut command, b"", TIMEOUT)
        };
        let [etcd, quorate] = &self.servers;
        let title = format!("zoo, {} over TLS", language.name);
        check_both(&title, || check(etcd), || check(quorate), outcome)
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
    for args in steps {
        let mut command: Command = tools.etcdctl(&server.endpoint());
        command.envs(certificates.etcdctl("root")).args(args);
        process::run(&mut command, b"", TIMEOUT)?.success(&args.join(" "))?;
    }
    Ok(())
}
