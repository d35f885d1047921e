//! Runs a kube-apiserver, and makes requests to it.

use std::fs::{self};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use harness::Wait;
use harness::certificates::Certificates;
use harness::process::{self, LogFile, Process};
use harness::server::free_port;

/// The timeout for the start of the API server, and for each response.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(180);
pub(crate) const TOKEN: &str = "conformance";
/// The certificate with which the API server connects to etcd.
const CLIENT: &str = "alice";

/// A running API server. It is killed when it is dropped.
pub(crate) struct ApiServer {
    pub(crate) url: String,
    process: Process<LogFile>,
    authority: PathBuf,
}

/// The response to a request.
#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) status: u16,
    pub(crate) body: String,
}

impl ApiServer {
    /// Starts `binary` on the members at these URLs, and waits until it is ready. Each API server
    /// needs its own directory `work`. The `extra` flags override the others.
    pub(crate) fn start(
        binary: &Path,
        certificates: &Certificates,
        endpoints: &[String],
        extra: &[&str],
        work: &Path,
    ) -> Result<Self, String> {
        fs::create_dir_all(work).map_err(|e| format!("{}: {e}", work.display()))?;
        let port = free_port();
        let mut command = Command::new(binary);
        command.args(flags(certificates, &endpoints.join(","), port, work)?).args(extra);
        let process = Process::spawn_to(&work.join("kube-apiserver.log"), &mut command)?;
        let url = format!("https://localhost:{port}");
        let mut server = Self { url, process, authority: certificates.crt("ca") };
        server.wait_ready().map_err(|reason| format!("{reason}\n{}", server.log_tail()))?;
        Ok(server)
    }

    fn wait_ready(&mut self) -> Result<(), String> {
        Wait::new(TIMEOUT).every(Duration::from_millis(500)).until("a ready API server", || {
            if let Some(status) = self.process.status()? {
                return Ok(Err(format!("kube-apiserver ended with {status}")));
            }
            let response = self.request("GET", "/readyz", "")?;
            if response.status == 200 { Ok(Ok(())) } else { Err(response.body) }
        })?
    }

    /// Makes a request as an administrator. `json` is its body, unless it is empty. Any status is a
    /// success.
    pub(crate) fn request(&self, method: &str, path: &str, json: &str) -> Result<Response, String> {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--show-error", "--write-out", "\n%{http_code}"]);
        curl.arg("--cacert").arg(&self.authority);
        curl.args(["--header", &format!("Authorization: Bearer {TOKEN}")]);
        curl.args(["--request", method, &format!("{}{path}", self.url)]);
        if !json.is_empty() {
            curl.args(["--header", "Content-Type: application/json", "--data-binary", "@-"]);
        }
        let text = process::run(&mut curl, json.as_bytes(), TIMEOUT)?.success("curl")?;
        let (body, status) = text.rsplit_once('\n').unwrap_or(("", &text));
        let status = status.parse().map_err(|_| format!("curl has printed no status: {text}"))?;
        Ok(Response { status, body: body.to_owned() })
    }

    /// The last lines of its log.
    pub(crate) fn log_tail(&self) -> String {
        process::last_lines(&self.process.log(), 12)
    }
}

fn flags(
    certificates: &Certificates,
    endpoints: &str,
    port: u16,
    work: &Path,
) -> Result<Vec<String>, String> {
    let users = work.join("tokens.csv");
    fs::write(&users, format!("{TOKEN},admin,1,system:masters\n")).map_err(|e| e.to_string())?;
    let path = |path: PathBuf| path.display().to_string();
    let mut flags = vec![
        ("etcd-servers", endpoints.to_owned()),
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
    if endpoints.starts_with("https://") {
        flags.push(("etcd-cafile", path(certificates.crt("ca"))));
        flags.push(("etcd-certfile", path(certificates.crt(CLIENT))));
        flags.push(("etcd-keyfile", path(certificates.key(CLIENT))));
    }
    Ok(flags.into_iter().map(|(name, value)| format!("--{name}={value}")).collect())
}
