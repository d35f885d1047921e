//! The shadow's server, as a child process.
//!
//! Only its peer port is on the network. This command reaches it through sockets in the private
//! directory: one for ranges, one for metrics, and one with the peer protocol, because a learner
//! gives its hash only to peers.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::PathBuf;
use std::process::Child;
use std::time::Duration;

use client::cluster::Member;
use metrics::Readings;
use platform::fs::{File, Stat as _};
use tokio::time::{sleep, timeout};

use super::dir::ShadowDir;
use super::failure;
use super::options::Options;
use super::ranges::ShadowAuth;
use crate::command::migrate::POLL_INTERVAL;
use crate::command::migrate::hashes::{Hash, HashError, Replica};
use crate::command::migrate::members::SHADOW_NAME;
use crate::exit::Exit;
use crate::server_binary;

/// The metric with the index of the last entry that a member has applied.
pub(super) const APPLIED_INDEX_METRIC: &str = "etcd_server_proposals_applied_total";

const METRICS_TIMEOUT: Duration = Duration::from_secs(5);
/// How much of the end of the log is searched for the last warning or error.
const LOG_TAIL_BYTES: u64 = 64 << 10;
const ERROR_LINES_MAX: usize = 5;

/// A running server. It is killed when this is dropped; its data is not needed afterwards.
pub(super) struct Server {
    child: RefCell<Child>,
    log_path: PathBuf,
    pub(super) client_url: String,
    metrics_url: String,
    private_peer_url: String,
}

impl Server {
    /// Starts the server as the learner `id` among `members`. `allowed_cn_flag` is an extra flag
    /// that restricts access to its peer port.
    pub(super) fn start(
        options: &Options,
        allowed_cn_flag: Option<String>,
        dir: &ShadowDir,
        auth: &ShadowAuth,
        id: u64,
        members: &[Member],
    ) -> Result<Self, Exit> {
        let socket = |scheme: &str, name: &str| format!("{scheme}://{}", dir.file(name).display());
        let client_url = socket(auth.scheme(), "client.sock");
        let metrics_url = socket("unix", "metrics.sock");
        let private_peer_url = socket("unix", "peer.sock");
        let log_path = dir.file("server.log");
        let log_file = File::create(&log_path)
            .map_err(|error| failure(format!("cannot create {}: {error}", log_path.display())))?;

        let mut command = server_binary::command(&options.server_binary);
        command.args([
            format!("--name={SHADOW_NAME}"),
            format!("--data-dir={}", dir.data().display()),
            format!("--initial-cluster={}", initial_cluster(id, members)),
            "--initial-cluster-state=existing".to_owned(),
            format!("--initial-advertise-peer-urls={}", options.peer_url),
            format!("--listen-peer-urls={},{private_peer_url}", options.listen_url),
            format!("--listen-client-urls={client_url}"),
            // The flag is required, but a server with the shadow's name advertises nothing.
            "--advertise-client-urls=http://localhost:0".to_owned(),
            format!("--listen-metrics-urls={metrics_url}"),
            // A member that exceeds its own quota raises an alarm that stops the writes of the
            // whole cluster.
            "--quota-backend-bytes=-1".to_owned(),
            format!("--max-learners={}", options.max_learners),
            "--log-level=warn".to_owned(),
        ]);
        command.args(auth.server_flags()).args(allowed_cn_flag).args(&options.server_flags);
        command.stdout(std::process::Stdio::null()).stderr(log_file);
        // Ctrl-C must reach only this command, which removes the learner before it stops the
        // server.
        #[cfg(unix)]
        std::os::unix::process::CommandExt::process_group(&mut command, 0);
        let child = platform::end_with_parent(&mut command).spawn().map_err(|error| {
            failure(format!("cannot run {}: {error}", options.server_binary.display()))
        })?;
        Ok(Self { child: child.into(), log_path, client_url, metrics_url, private_peer_url })
    }

    pub(super) fn process_id(&self) -> u32 {
        self.child.borrow().id()
    }

    /// Waits until the server exits, and describes how.
    pub(super) async fn wait_for_exit(&self, options: &Options) -> String {
        loop {
            let status_result = self.child.borrow_mut().try_wait();
            match status_result {
                Ok(None) => sleep(POLL_INTERVAL).await,
                Ok(Some(status)) if status.success() => {
                    return "another program has removed the shadow from the cluster".to_owned();
                }
                Ok(Some(status)) => {
                    // A member that rejects a certificate for its address or name only closes the
                    // connection.
                    let advice = match options.peer_url.is_secure() {
                        true => {
                            ". If it has not reached the members, check that its certificate has this machine's address and a name that they allow"
                        }
                        false => "",
                    };
                    return format!(
                        "the shadow's server has ended ({status}){}{advice}",
                        self.log_summary()
                    );
                }
                Err(error) => return format!("cannot wait for the shadow's server: {error}"),
            }
        }
    }

    /// Returns the server's last logged warnings and errors, to append to an error message.
    pub(super) fn log_summary(&self) -> String {
        let mut tail = Vec::new();
        let _ = File::open(&self.log_path).and_then(|mut file| {
            file.seek(SeekFrom::Start(file.stat()?.len().saturating_sub(LOG_TAIL_BYTES)))?;
            file.take(LOG_TAIL_BYTES).read_to_end(&mut tail)
        });
        match last_errors(&String::from_utf8_lossy(&tail)) {
            messages if messages.is_empty() => "; its log says nothing unusual".to_owned(),
            messages => format!("; its log says: {}", messages.join("; then: ")),
        }
    }

    /// The server's metrics, which it serves without authentication.
    pub(super) async fn scrape_metrics(&self) -> Result<Readings, String> {
        let tls = client::Tls::default();
        let request = Box::pin(client::http_get(&self.metrics_url, "/metrics", &tls));
        let response = timeout(METRICS_TIMEOUT, request).await;
        crate::metrics::read(response.map_err(|_| "no answer in time".to_owned())?)
    }
}

impl Replica for Server {
    fn name(&self) -> String {
        "the shadow".to_owned()
    }

    async fn applied_index(&self) -> Result<u64, String> {
        self.scrape_metrics()
            .await?
            .count(APPLIED_INDEX_METRIC)
            .ok_or_else(|| "no applied index".to_owned())
    }

    async fn hash(&self, revision: i64) -> Result<Hash, HashError> {
        peer_hash_kv(&self.private_peer_url, revision).await.map_err(HashError::Failed)
    }
}

/// Requests a hash as a peer does.
#[cfg(unix)]
async fn peer_hash_kv(url: &str, revision: i64) -> Result<Hash, String> {
    use transport::{Call, HashKv, PeerUrl};

    use crate::command::migrate::hashes::HASH_TIMEOUT;

    let url = PeerUrl::parse(url).map_err(|error| error.to_string())?;
    let call = Call {
        content: Some(("application/json", format!("{{\"revision\":{revision}}}").into())),
        ..Call::get(url, "/members/hashkv", HASH_TIMEOUT)
    };
    let response = Box::pin(call.send()).await.map_err(|error| error.to_string())?;
    if response.status != 200 {
        return Err(String::from_utf8_lossy(&response.body).trim().to_owned());
    }
    let hash = HashKv::from_json(&response.body).map_err(|error| error.to_string())?;
    Ok(Hash {
        value: hash.hash,
        revision: hash.hash_revision,
        compact_revision: hash.compact_revision,
    })
}

/// The crate `transport` exists only where the server does. The command refuses to run elsewhere.
#[cfg(not(unix))]
fn peer_hash_kv(_: &str, _: i64) -> std::future::Ready<Result<Hash, String>> {
    std::future::ready(Err("this system has no Unix sockets".to_owned()))
}

impl Drop for Server {
    fn drop(&mut self) {
        let child = self.child.get_mut();
        let _ = child.kill();
        let _ = child.wait();
    }
}

/// The last distinct warnings and errors in a log. Those of a failed startup lack the cause, which
/// an earlier one has.
fn last_errors(log: &str) -> Vec<String> {
    let summary = |line: &str| {
        let entry: serde_json::Value = serde_json::from_str(line).ok()?;
        let parts = [&entry["msg"], &entry["error"]].map(serde_json::Value::as_str);
        Some(parts.into_iter().flatten().collect::<Vec<_>>().join(": "))
    };
    let mut messages: Vec<String> = log.lines().filter_map(summary).collect();
    if messages.is_empty() {
        // A mistake in the flags is reported in plain text, with the usage after it.
        messages.extend(log.lines().next().map(str::to_owned));
    }
    let mut seen = BTreeSet::new();
    let distinct = messages.into_iter().rev().filter(|message| seen.insert(message.clone()));
    let mut last_messages: Vec<String> = distinct.take(ERROR_LINES_MAX).collect();
    last_messages.reverse();
    last_messages
}

/// A server that joins recognizes the others by their URLs. They are listed under their IDs,
/// because their names may be empty or equal, or contain a comma.
fn initial_cluster(local_id: u64, members: &[Member]) -> String {
    let mut pairs = Vec::new();
    for member in members {
        let name =
            if member.id == local_id { SHADOW_NAME.to_owned() } else { format!("{:x}", member.id) };
        pairs.extend(member.peer_urls.iter().map(|url| format!("{name}={url}")));
    }
    pairs.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_comes_with_the_one_that_caused_it() {
        let cause = "{\"msg\":\"no response\",\"error\":\"bad certificate\"}\n";
        let log =
            format!("{cause}{cause}{{\"msg\":\"no members\"}}\n{{\"msg\":\"failed\"}}\n").repeat(9);
        assert_eq!(last_errors(&log), ["no response: bad certificate", "no members", "failed"]);
        assert_eq!(last_errors("invalid value\nUsage:\n"), ["invalid value"]);
        assert!(last_errors("").is_empty());
    }
}
