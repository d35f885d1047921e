//! Three members have kubeadm's flags. Objects are created, listed, watched and updated while each
//! is restarted once.

use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc::RecvTimeoutError;
use std::time::Duration;

use harness::Cluster;
use harness::certificates::Certificates;
use harness::process::{self, KillOnDrop};
use harness::server::Member;

use crate::apiserver::{ApiServer, TOKEN};
use crate::{Setup, go};

/// The binary hangs if it prints nothing for this long.
const SILENCE_MAX: Duration = Duration::from_secs(1800);

pub(crate) fn run(setup: &Setup, work: &Path) -> Result<(), String> {
    let binary = go::build("objects", "./cmd/objects")?;
    let certificates = &setup.certificates;
    let member = |name: &str| {
        let member = Member::named(name, work.join(name)).secured();
        Member { peer_scheme: "https", ..member }
    };
    let members = ["n1", "n2", "n3"].map(member);
    let endpoints = members.each_ref().map(Member::client_url);
    let mut cluster = Cluster::found(&setup.quorate, members, &kubeadm(certificates))?;
    let apiserver = ApiServer::start(&setup.apiserver, certificates, &endpoints, &[], work)?;
    objects(&binary, &apiserver, certificates, &mut cluster, setup.count)
        .map_err(|reason| format!("{reason}\n{}", apiserver.log_tail()))
}

/// Runs the binary that uses the API server, and restarts a member each time it reports progress.
fn objects(
    binary: &Path,
    apiserver: &ApiServer,
    certificates: &Certificates,
    cluster: &mut Cluster,
    count: usize,
) -> Result<(), String> {
    let mut command = Command::new(binary);
    command.args(["-server", &apiserver.url, "-token", TOKEN, "-count", &count.to_string()]);
    command.arg("-ca").arg(certificates.crt("ca")).stdin(Stdio::null()).stdout(Stdio::piped());
    let mut child = KillOnDrop::spawn(&mut command)?;
    let lines = process::lines_of(child.0.stdout.take().ok_or("no stdout")?);
    let mut next = 0;
    let mut last = String::new();
    loop {
        last = match lines.recv_timeout(SILENCE_MAX) {
            Ok(line) => line,
            Err(RecvTimeoutError::Disconnected) => break,
            Err(RecvTimeoutError::Timeout) => {
                return Err(format!("objects has printed nothing for {SILENCE_MAX:?}"));
            }
        };
        println!("kube: {last}");
        let has_progressed = last.starts_with("created") || last.starts_with("updated");
        if has_progressed && next < cluster.size() {
            cluster.restart(next, &["--initial-cluster-state=existing"])?;
            println!("kube: {} was restarted", cluster.member(next).name);
            next += 1;
        }
    }
    let code = process::wait_within(&mut child.0, SILENCE_MAX, Duration::from_millis(20))?;
    match (code.ok_or("objects has closed its output, but does not exit")? == 0, next) {
        (true, 3) => Ok(()),
        (true, restarted) => Err(format!("only {restarted} members were restarted")),
        _ => Err(last),
    }
}

/// The flags in kubeadm's manifest of etcd's pod, except for names, addresses and directories.
fn kubeadm(certificates: &Certificates) -> Vec<String> {
    let mut flags = certificates.server_flags();
    flags.extend(certificates.peer_flags());
    let more = [
        "--snapshot-count=10000",
        "--feature-gates=InitialCorruptCheck=true",
        "--watch-progress-notify-interval=5s",
    ];
    flags.extend(more.map(str::to_owned));
    flags
}
