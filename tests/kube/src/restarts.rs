//! Three members have kubeadm's flags. Objects are created, listed, watched and updated while each
//! is restarted once.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use harness::Cluster;
use harness::certificates::Certificates;
use harness::server::Member;

use crate::apiserver::{ApiServer, TOKEN};
use crate::{Setup, go};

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
    let mut child = Command::new(binary)
        .args(["-server", &apiserver.url, "-token", TOKEN, "-count", &count.to_string()])
        .arg("-ca")
        .arg(certificates.crt("ca"))
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()
        .map_err(|e| format!("objects: {e}"))?;
    let stdout = child.stdout.take().ok_or("no stdout")?;
    let mut next = 0;
    let mut last = String::new();
    for line in BufReader::new(stdout).lines() {
        last = line.map_err(|e| e.to_string())?;
        println!("kube: {last}");
        let has_progressed = last.starts_with("created") || last.starts_with("updated");
        if has_progressed && next < cluster.size() {
            cluster.restart(next, &["--initial-cluster-state=existing"])?;
            println!("kube: {} was restarted", cluster.member(next).name);
            next += 1;
        }
    }
    let status = child.wait().map_err(|e| e.to_string())?;
    match (status.success(), next) {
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
