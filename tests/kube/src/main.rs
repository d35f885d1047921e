//! `cargo xtask kube`: runs a real kube-apiserver with three members of ours, which have kubeadm's
//! flags. 2,000 objects are created, listed, watched and updated while each member is restarted once.
//!
//! `conformance/kube` names the Go modules. The first build takes many minutes, so this is not part of CI.

#![expect(clippy::print_stdout, clippy::print_stderr, reason = "reports for people to read")]

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use harness::certificates::Certificates;
use harness::process::{self, KillOnDrop};
use harness::server::{Member, free_port};
use harness::{Cluster, Outcome, our_binary};
use lexopt::prelude::{Long, ValueExt as _};

const USAGE: &str = "usage: cargo xtask kube [--ours PATH] [--count N]";
const BUILD_LIMIT: Duration = Duration::from_secs(4 * 3600);
/// The time limit for the start of the API server, and for each answer.
const PATIENCE: Duration = Duration::from_secs(120);
const TOKEN: &str = "conformance";
/// The certificate with which the API server connects to etcd.
const CLIENT: &str = "alice";
const APISERVER: &str = "k8s.io/kubernetes/cmd/kube-apiserver";

struct Options {
    ours: Option<PathBuf>,
    /// The number of objects.
    count: usize,
}

fn main() -> ExitCode {
    harness::main(USAGE, parse, run)
}

/// Builds what is missing, and runs the test.
///
/// # Errors
/// If a program cannot be built or started.
fn run(Options { ours, count }: Options) -> Result<bool, String> {
    let ours = our_binary(ours)?;
    let mut outcome = Outcome::default();
    let programs = Programs::build()?;
    let work = harness::root().join("target/conformance/work/kube");
    let _ = fs::remove_dir_all(&work);
    let begun = Instant::now();
    let mut story = Story::begin(&ours, &programs, &work)?;
    outcome.case("kube: the API server is ready", Ok(()));
    let told = story.objects(&programs, count);
    let result = told.map_err(|why| format!("{why}\n{}", story.logs()));
    outcome.case(&format!("kube: {count} objects while each member restarts"), result);
    outcome.print_total("kube", begun);
    Ok(outcome.success())
}

fn parse(mut args: lexopt::Parser) -> Result<Options, lexopt::Error> {
    let mut options = Options { ours: None, count: 2000 };
    while let Some(arg) = args.next()? {
        match arg {
            Long("ours") => options.ours = Some(args.value()?.into()),
            Long("count") => options.count = args.value()?.parse()?,
            _ => return Err(arg.unexpected()),
        }
    }
    Ok(options)
}

struct Programs {
    apiserver: PathBuf,
    /// The program that creates, lists, watches and updates objects.
    objects: PathBuf,
}

impl Programs {
    fn build() -> Result<Self, String> {
        let folder = harness::root().join("target/conformance/kube");
        fs::create_dir_all(&folder).map_err(|e| format!("{}: {e}", folder.display()))?;
        let build = |name: &str, package: &str| {
            eprintln!("kube: go build {package}; the first time takes many minutes");
            let mut go = Command::new("go");
            go.current_dir(harness::root().join("conformance/kube"));
            go.args(["build", "-o"]).arg(folder.join(name)).arg(package);
            process::run(&mut go, b"", BUILD_LIMIT)?.success("go build")?;
            Ok::<_, String>(folder.join(name))
        };
        Ok(Self {
            objects: build("objects", "./cmd/objects")?,
            apiserver: build("kube-apiserver", APISERVER)?,
        })
    }
}

struct Story {
    certificates: Certificates,
    cluster: Cluster,
    apiserver: KillOnDrop,
    log: PathBuf,
    url: String,
}

impl Story {
    /// Starts three members, and an API server that uses them.
    fn begin(ours: &Path, programs: &Programs, work: &Path) -> Result<Self, String> {
        let certificates = Certificates::make(&work.join("certificates"))?;
        let member = |name: &str| {
            let member = Member::named(name, work.join(name)).secured();
            Member { peer_scheme: "https", ..member }
        };
        let members = ["n1", "n2", "n3"].map(member);
        let endpoints = members.each_ref().map(Member::client_url);
        let cluster = Cluster::found(ours, members, &kubeadm(&certificates))?;
        let port = free_port();
        let log = work.join("kube-apiserver.log");
        let flags = apiserver(&certificates, &endpoints.join(","), port, work)?;
        let file = File::create(&log).map_err(|e| format!("{}: {e}", log.display()))?;
        let child = Command::new(&programs.apiserver)
            .args(flags)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(file)
            .spawn()
            .map_err(|e| format!("kube-apiserver: {e}"))?;
        let mut story = Self {
            certificates,
            cluster,
            apiserver: KillOnDrop(child),
            log,
            url: format!("https://localhost:{port}"),
        };
        story.wait_ready()?;
        Ok(story)
    }

    fn wait_ready(&mut self) -> Result<(), String> {
        let begun = Instant::now();
        while begun.elapsed() < PATIENCE {
            if let Some(status) = self.apiserver.0.try_wait().map_err(|e| e.to_string())? {
                return Err(format!("kube-apiserver ended with {status}: {}", self.logs()));
            }
            let mut curl = Command::new("curl");
            curl.args(["--silent", "--fail", "--max-time", "5", "--cacert"]);
            curl.arg(self.certificates.crt("ca")).arg(format!("{}/readyz", self.url));
            curl.args(["--header", &format!("Authorization: Bearer {TOKEN}")]);
            if process::run(&mut curl, b"", PATIENCE)?.text() == "ok" {
                return Ok(());
            }
            thread::sleep(Duration::from_millis(200));
        }
        Err(format!("kube-apiserver is not ready after {PATIENCE:?}: {}", self.logs()))
    }

    /// Runs the program that uses the API server, and restarts a member each time it reports progress.
    fn objects(&mut self, programs: &Programs, count: usize) -> Result<(), String> {
        let mut child = Command::new(&programs.objects)
            .args(["-server", &self.url, "-token", TOKEN, "-count", &count.to_string()])
            .arg("-ca")
            .arg(self.certificates.crt("ca"))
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
            let has_come_on = last.starts_with("created") || last.starts_with("updated");
            if has_come_on && next < self.cluster.nodes.len() {
                self.cluster.restart(next, &["--initial-cluster-state=existing"])?;
                println!("kube: {} was restarted", self.cluster.member(next).name);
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

    fn logs(&self) -> String {
        let mut text = String::new();
        let read = File::open(&self.log).and_then(|mut file| file.read_to_string(&mut text));
        read.map_or_else(|e| e.to_string(), |_| process::last_lines(&text, 12))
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

fn apiserver(
    certificates: &Certificates,
    endpoints: &str,
    port: u16,
    work: &Path,
) -> Result<Vec<String>, String> {
    let users = work.join("tokens.csv");
    fs::write(&users, format!("{TOKEN},admin,1,system:masters\n")).map_err(|e| e.to_string())?;
    let path = |path: PathBuf| path.display().to_string();
    let flags = [
        ("etcd-servers", endpoints.to_owned()),
        ("etcd-cafile", path(certificates.crt("ca"))),
        ("etcd-certfile", path(certificates.crt(CLIENT))),
        ("etcd-keyfile", path(certificates.key(CLIENT))),
        ("bind-address", "127.0.0.1".to_owned()),
        ("secure-port", port.to_string()),
        // This address is only written into an object, where a loopback address is not permitted.
        ("advertise-address", "192.0.2.1".to_owned()),
        ("endpoint-reconciler-type", "none".to_owned()),
        ("tls-cert-file", path(certificates.crt("server"))),
        ("tls-private-key-file", path(certificates.key("server"))),
        ("service-account-issuer", "https://localhost".to_owned()),
        ("service-account-key-file", path(certificates.crt("server"))),
        ("service-account-signing-key-file", path(certificates.key("server"))),
        ("service-cluster-ip-range", "10.0.0.0/24".to_owned()),
        ("authorization-mode", "AlwaysAllow".to_owned()),
        ("disable-admission-plugins", "ServiceAccount".to_owned()),
        ("token-auth-file", path(users)),
        ("cert-dir", path(work.join("kube"))),
    ];
    Ok(flags.into_iter().map(|(name, value)| format!("--{name}={value}")).collect())
}
