//! SeaweedFS as an S3 server.

use std::fs::{self};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::process::{self, LogFile, Process};
use crate::server::free_port;
use crate::{on_path, wait_for};

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error>>;

const KEY_ID: &str = "conformance";
const SECRET: &str = "conformance-secret";
const TIMEOUT: Duration = Duration::from_secs(180);
const INSTALL_TIMEOUT: Duration = Duration::from_secs(900);

/// A server, which ends when this is dropped.
#[derive(Debug)]
pub struct Seaweed {
    url: String,
    process: Process<LogFile>,
}

impl Seaweed {
    /// Starts a server at `ip` with its files in `dir`, and waits until it stores objects.
    pub fn start(ip: &str, dir: &Path) -> Result<Self> {
        fs::create_dir_all(dir)?;
        let identity = format!(
            r#"{{"name": "{KEY_ID}", "credentials": [{{"accessKey": "{KEY_ID}", "secretKey": "{SECRET}"}}], "actions": ["Admin", "Read", "Write", "List"]}}"#
        );
        fs::write(dir.join("s3.json"), format!(r#"{{"identities": [{identity}]}}"#))?;
        let mut command = Command::new(program()?);
        command.env_clear().current_dir(dir).args([
            "server",
            "-dir=.",
            "-s3",
            "-s3.config=s3.json",
        ]);
        command.args([format!("-ip={ip}"), format!("-ip.bind={ip}")]);
        command.args(["-master.telemetry=false", "-s3.port.iceberg=0"]);
        command.args([
            "-master.raftHashicorp",
            "-master.electionTimeout=1s",
            "-master.volumeSizeLimitMB=16",
        ]);
        command.args(["-volume.max=100", "-volume.minFreeSpace=0"]);
        command.args(["-filer.localSocket=filer.sock", "-s3.localSocket=s3.sock"]);
        for service in ["master", "volume", "filer"] {
            command.arg(format!("-{service}.port={}", free_port()));
            command.arg(format!("-{service}.port.grpc={}", free_port()));
        }
        let port = free_port();
        command.arg(format!("-s3.port={port}")).arg(format!("-s3.port.grpc={}", free_port()));
        let process = Process::spawn_to(&dir.join("log"), &mut command)?;
        let server = Self { url: format!("http://{ip}:{port}"), process };
        let stores = || {
            // The bucket may exist from the previous attempt.
            let _ = server.put("probe", &[], "");
            server.put("probe/object", &[], "content").ok()
        };
        wait_for(TIMEOUT, Duration::from_millis(200), stores).ok_or_else(|| {
            format!("SeaweedFS does not start; see {}", server.process.log_path().display())
        })?;
        Ok(server)
    }

    /// Sends a signed request that creates a bucket or an object, or changes a setting.
    pub fn put(&self, path: &str, headers: &[&str], body: &str) -> Result {
        let mut curl = Command::new("curl");
        curl.args([
            "-q",
            "-sS",
            "--fail-with-body",
            "--noproxy",
            "*",
            "-X",
            "PUT",
            "--data-binary",
            body,
        ]);
        curl.args(["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", &format!("{KEY_ID}:{SECRET}")]);
        for header in ["Content-Type: application/xml", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]
            .iter()
            .chain(headers)
        {
            curl.args(["-H", header]);
        }
        Ok(process::succeed(curl.arg(format!("{}/{path}", self.url)), TIMEOUT).map(drop)?)
    }

    /// The environment with which etcdutl uses this server.
    pub fn variables(&self) -> [(&str, &str); 3] {
        [
            ("AWS_ENDPOINT_URL", &self.url),
            ("AWS_ACCESS_KEY_ID", KEY_ID),
            ("AWS_SECRET_ACCESS_KEY", SECRET),
        ]
    }
}

/// Finds `weed` on the path, or installs it below `target`.
pub fn program() -> Result<PathBuf> {
    let prefix = crate::root().join("target/conformance/seaweedfs");
    let _lock = crate::lock(&prefix)?;
    let installed = prefix.join("bin/weed");
    if let Some(binary) = on_path("weed").or(installed.exists().then(|| installed.clone())) {
        return Ok(binary);
    }
    let installer = on_path("micromamba")
        .ok_or("this part needs SeaweedFS. Put its program `weed` on PATH, or `micromamba`, which installs it")?;
    eprintln!("installing SeaweedFS in {}", prefix.display());
    let mut install = Command::new(installer);
    install.args(["create", "-y", "-p"]).arg(&prefix).args(["-c", "conda-forge", "seaweedfs=4.18"]);
    process::succeed(&mut install, INSTALL_TIMEOUT)?;
    Ok(installed)
}
