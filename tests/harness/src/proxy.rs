//! Runs `etcd grpc-proxy` as a process.

use std::path::Path;
use std::process::Command;

use crate::Wait;
use crate::process::{LogFile, Process};
use crate::server::{Member, START_TIMEOUT, free_port, is_healthy};

/// A running proxy in front of one member. It is killed when it is dropped.
#[derive(Debug)]
pub struct GrpcProxy {
    pub process: Process<LogFile>,
    pub endpoint: String,
}

impl GrpcProxy {
    /// Starts the proxy of the server `binary`, and waits until it is healthy. Its log lies beside
    /// that of the member.
    pub fn start(binary: &Path, member: &Member) -> Result<Self, String> {
        let port = free_port();
        let endpoint = format!("127.0.0.1:{port}");
        let log = member.dir.with_extension(format!("proxy-{port}.log"));
        let mut command = Command::new(binary);
        command.args(["grpc-proxy", "start", "--endpoints", &member.endpoint()]);
        command.args(["--listen-addr", &endpoint, "--advertise-client-url", &endpoint]);
        let process = Process::spawn_to(&log, &mut command)?;
        let what = format!("the proxy of {} to become healthy", binary.display());
        Wait::new(START_TIMEOUT).until(&what, || is_healthy(port))?;
        Ok(Self { process, endpoint })
    }
}
