//! Runs `etcd grpc-proxy` as a process.

use std::path::Path;
use std::process::Command;

use crate::Wait;
use crate::process::KillOnDrop;
use crate::server::{Member, START_TIMEOUT, free_port, http_get, log_to};

/// A running proxy in front of one member. It is killed when it is dropped.
#[derive(Debug)]
pub struct GrpcProxy {
    process: KillOnDrop,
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
        let process = KillOnDrop::spawn(log_to(&log, &mut command)?)?;
        let what = format!("the proxy of {} to become healthy", binary.display());
        let is_healthy = || http_get(port, "/health").is_ok_and(|body| body.contains("\"true\""));
        Wait::new(START_TIMEOUT).until(&what, is_healthy)?;
        Ok(Self { process, endpoint })
    }

    pub fn pid(&self) -> u32 {
        self.process.0.id()
    }
}
