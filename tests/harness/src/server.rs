//! Runs members of a cluster as processes: their ports, their flags, and plain HTTP requests to
//! them.

use std::collections::VecDeque;
use std::fs::{self};
use std::ops::{Deref, DerefMut};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
pub use testkit::initial_cluster;
use testkit::{Peer, Port, exchange};

use crate::Wait;
use crate::process::{LogFile, Process, Signal};

/// How long a server may take to become healthy, unless its caller sets another timeout.
pub(crate) const START_TIMEOUT: Duration = Duration::from_secs(40);
/// The wait for what a healthy server does a little later.
const WAIT: Wait = Wait::new(Duration::from_secs(40));
/// How many of the latest free ports stay reserved. Each takes a file descriptor.
const RESERVED_PORTS: usize = 300;

/// The number of a [`Port`], which stays reserved until `RESERVED_PORTS` others have followed.
pub fn free_port() -> u16 {
    static RESERVED: Mutex<VecDeque<Port>> = Mutex::new(VecDeque::new());
    let mut reserved = RESERVED.lock();
    reserved.truncate(RESERVED_PORTS - 1);
    reserved.push_front(Port::reserve());
    reserved[0].number()
}

/// The identity of a member: its name, its directory and its ports. These stay the same over
/// restarts and with any server, as do the IDs of the member and the cluster, which depend on the
/// peer URL.
#[derive(Debug, Clone)]
pub struct Member {
    pub name: String,
    pub dir: PathBuf,
    pub client_port: u16,
    pub peer_port: u16,
    /// `http` or `https`.
    pub peer_scheme: &'static str,
    pub client_scheme: &'static str,
    /// The port for health checks, always without TLS: the clients' port, or a separate one.
    pub health_port: u16,
}

impl Member {
    /// The only member of a cluster.
    pub fn new(dir: PathBuf) -> Self {
        Self::named("n1", dir)
    }

    pub fn named(name: &str, dir: PathBuf) -> Self {
        let client_port = free_port();
        Self {
            name: name.to_owned(),
            dir,
            client_port,
            peer_port: free_port(),
            peer_scheme: "http",
            client_scheme: "http",
            health_port: client_port,
        }
    }

    /// The same member with TLS for clients. The caller must pass the flags for certificates.
    pub fn secured(self) -> Self {
        Self { client_scheme: "https", health_port: free_port(), ..self }
    }

    /// The same identity with another directory.
    pub fn with_dir(&self, dir: PathBuf) -> Self {
        Self { dir, ..self.clone() }
    }

    pub fn endpoint(&self) -> String {
        format!("127.0.0.1:{}", self.client_port)
    }

    pub fn client_url(&self) -> String {
        format!("{}://{}", self.client_scheme, self.endpoint())
    }

    pub fn peer_url(&self) -> String {
        format!("{}://127.0.0.1:{}", self.peer_scheme, self.peer_port)
    }

    /// The flags with which it starts as the only member.
    pub fn args(&self) -> Vec<String> {
        let client = self.client_url();
        let peer = self.peer_url();
        let mut flags = vec![
            ("name", self.name.clone()),
            ("data-dir", self.dir.display().to_string()),
            ("listen-client-urls", client.clone()),
            ("advertise-client-urls", client),
            ("listen-peer-urls", peer.clone()),
            ("initial-advertise-peer-urls", peer.clone()),
            ("initial-cluster", initial_cluster([self])),
            ("initial-cluster-token", "conformance".to_owned()),
        ];
        if self.health_port != self.client_port {
            flags.push(("listen-metrics-urls", format!("http://127.0.0.1:{}", self.health_port)));
        }
        flags.into_iter().flat_map(|(name, value)| [format!("--{name}"), value]).collect()
    }
}

impl Peer for Member {
    fn name_and_url(&self) -> (String, String) {
        (self.name.clone(), self.peer_url())
    }
}

/// The [`Process`] of a member.
#[derive(Debug)]
pub struct Server {
    process: Process<LogFile>,
    pub member: Member,
    started_at: Instant,
    /// The time from the start of the process until it was healthy.
    pub started_in: Duration,
}

impl Server {
    /// Starts `binary`, and waits until it is healthy.
    pub fn start(binary: &Path, member: &Member, extra: &[&str]) -> Result<Self, String> {
        Self::start_within(binary, member, extra, START_TIMEOUT)
    }

    pub fn start_within(
        binary: &Path,
        member: &Member,
        extra: &[&str],
        timeout: Duration,
    ) -> Result<Self, String> {
        let mut server = Self::launch(binary, member, extra)?;
        server.wait_healthy(timeout)?;
        Ok(server)
    }

    /// Starts `binary` without waiting, since it may never become healthy.
    pub fn launch(binary: &Path, member: &Member, extra: &[&str]) -> Result<Self, String> {
        Self::launch_with(binary, member, extra, &[])
    }

    /// Like [`Server::launch`], with additional environment variables.
    pub fn launch_with(
        binary: &Path,
        member: &Member,
        extra: &[&str],
        variables: &[(&str, &str)],
    ) -> Result<Self, String> {
        let mut command = Command::new(binary);
        command.args(member.args()).args(extra).envs(variables.iter().copied());
        let started_at = Instant::now();
        let process = Process::spawn_to(&member.dir.with_extension("log"), &mut command)?;
        Ok(Self { process, member: member.clone(), started_at, started_in: Duration::ZERO })
    }

    /// Waits until the server is healthy, for at most `timeout` after its start.
    pub fn wait_healthy(&mut self, timeout: Duration) -> Result<(), String> {
        while self.started_at.elapsed() < timeout {
            if let Some(status) = self.status()? {
                return Err(format!("server ended with {status}: {}", self.log_tail()));
            }
            if is_healthy(self.member.health_port) {
                self.started_in = self.started_at.elapsed();
                return Ok(());
            }
            thread::sleep(Duration::from_millis(3));
        }
        Err(format!("server not healthy after {timeout:?}: {}", self.log_tail()))
    }

    /// Waits until `/version` reports `version` for the cluster and for the storage. A healthy
    /// server may not have set them yet: etcd changes the storage's version some time after the
    /// cluster's is known.
    pub fn wait_version(&self, version: &str) -> Result<(), String> {
        let expected = format!("\"etcdcluster\":\"{version}\",\"storage\":\"{version}\"");
        WAIT.every(Duration::from_millis(3)).until(&format!("version {version}"), || {
            let page = http_get(self.member.client_port, "/version").unwrap_or_default();
            if page.contains(&expected) { Ok(()) } else { Err(page) }
        })
    }

    pub fn endpoint(&self) -> String {
        self.member.endpoint()
    }

    /// Sends SIGTERM and waits for the process to exit, for at most 20 seconds. The exit code as
    /// seen by a shell must be 0, or 143, because etcd raises the signal again after a clean stop.
    pub fn stop(mut self) -> Result<(), String> {
        self.signal(Signal::TERM)?;
        match self.wait(Duration::from_secs(20))? {
            0 | 143 => Ok(()),
            code => Err(format!("SIGTERM ended with {code}: {}", self.log_tail())),
        }
    }

    /// Kills the server with SIGKILL.
    pub fn kill(self) {
        drop(self);
    }
}

impl Deref for Server {
    type Target = Process<LogFile>;

    fn deref(&self) -> &Self::Target {
        &self.process
    }
}

impl DerefMut for Server {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.process
    }
}

/// Gives a command of etcdutl the flags with which it restores the directory of one of `members`.
pub fn restore_as<'c, 'm>(
    restore: &'c mut Command,
    member: &Member,
    members: impl IntoIterator<Item = &'m Member>,
) -> &'c mut Command {
    restore.args(["--name", &member.name, "--initial-cluster", &initial_cluster(members)]);
    restore.args(["--initial-advertise-peer-urls", &member.peer_url()]);
    restore.arg("--data-dir").arg(&member.dir)
}

/// Writes a script that stands in for a server's binary. It replaces itself by `command`, to which
/// it adds its arguments.
pub fn write_wrapper(path: &Path, command: &str) -> Result<(), String> {
    fs::write(path, format!("#!/bin/sh\nexec {command} \"$@\"\n"))
        .and_then(|()| fs::set_permissions(path, fs::Permissions::from_mode(0o755)))
        .map_err(|e| format!("{}: {e}", path.display()))
}

/// Whether the health check at this port succeeds.
pub fn is_healthy(port: u16) -> bool {
    http_get(port, "/health").is_ok_and(|response| response.contains("\"true\""))
}

/// Sends a GET request to the loopback address, and returns the headers and body of the response.
pub fn http_get(port: u16, path: &str) -> std::io::Result<String> {
    http(port, &format!("GET {path}"), "\r\n", Duration::from_secs(2))
}

/// Returns the response body of an HTTP endpoint if the status is 200. HTTP/1.0 avoids chunked
/// encoding.
pub fn http_page(port: u16, path: &str, timeout: Duration) -> std::io::Result<String> {
    let address = format!("127.0.0.1:{port}");
    let response =
        exchange(&address, &format!("GET {path} HTTP/1.0\r\nHost: {address}\r\n\r\n"), timeout)?;
    match response.split_once("\r\n\r\n") {
        Some((head, body)) if head.contains(" 200 ") => Ok(body.to_owned()),
        _ => Err(std::io::Error::other(format!("no page {path}"))),
    }
}

/// Sends a POST request with JSON, and waits longer for the response.
pub fn http_post(port: u16, path: &str, json: &str) -> std::io::Result<String> {
    let length = json.len();
    let rest = format!("Content-Type: application/json\r\nContent-Length: {length}\r\n\r\n{json}");
    http(port, &format!("POST {path}"), &rest, Duration::from_secs(60))
}

/// Sends a request. `rest` is the end of its headers, and its body.
pub fn http(port: u16, request: &str, rest: &str, timeout: Duration) -> std::io::Result<String> {
    let address = format!("127.0.0.1:{port}");
    let request = format!("{request} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n{rest}");
    exchange(address, &request, timeout)
}
