//! A temporary cluster. It has two members and serves a few requests, because many metrics only
//! appear once they are used.

use std::env;
use std::hash::{BuildHasher, RandomState};
use std::path::{Path, PathBuf};
use std::process::{self, Child, Command, Stdio};
use std::time::{Duration, Instant};

use client::{Client, Config};
use platform::fs;
use tokio::time::{sleep, timeout};

use super::catalog::ROUND_TRIP_TIME;
use super::fetch;
use crate::failure::{Failure, Result};

/// The name, the client socket and the peer socket of each member. They are Unix sockets in the
/// cluster's private directory, so they need no free ports. Older releases require names of the
/// form `host:port`.
const MEMBERS: [[&str; 3]; 2] =
    [["a", "localhost:1", "localhost:2"], ["b", "localhost:3", "localhost:4"]];
const TEST_KEY: &str = "____test";
/// How long the cluster may take to start and respond.
const TIMEOUT: Duration = Duration::from_secs(60);
/// How long to wait for the result of the first probe between the members.
const PROBE_WAIT: Duration = Duration::from_secs(7);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Dropping it kills the members and removes their files.
#[derive(Debug)]
pub(super) struct TempCluster {
    dir: PathBuf,
    members: Vec<Child>,
}

impl TempCluster {
    /// Creates the directory.
    pub(super) fn new() -> Result<Self> {
        let name = format!("etcdutl-{:x}", RandomState::new().hash_one(process::id()));
        let dir = fs::absolute(env::temp_dir().join(name))?;
        fs::create_dir_with_mode(&dir, 0o700).map_err(Failure::disk("mkdir", &dir))?;
        Ok(Self { dir, members: Vec::new() })
    }

    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    pub(super) fn start(&mut self, server: &Path, shows_log: bool) -> Result {
        let peers = MEMBERS.map(|[name, _, peer]| format!("{name}=unix://{peer}")).join(",");
        for [name, client, peer] in MEMBERS {
            let mut command = Command::new(server);
            // Environment variables meant for a real member on this machine must not point these
            // members at its files.
            command.env_clear().envs(env::var_os("PATH").map(|path| ("PATH", path)));
            command.current_dir(&self.dir).args([
                format!("--name={name}"),
                format!("--data-dir={name}"),
                format!("--initial-cluster={peers}"),
                format!("--listen-client-urls=unix://{client}"),
                format!("--advertise-client-urls=unix://{client}"),
                format!("--listen-peer-urls=unix://{peer}"),
                format!("--initial-advertise-peer-urls=unix://{peer}"),
            ]);
            let log = if shows_log { Stdio::inherit() } else { Stdio::null() };
            self.members.push(command.stdout(Stdio::null()).stderr(log).spawn().map_err(
                |error| {
                    Failure::disk("start", server)(error)
                        .with_advice("Install etcd, or name a running member with --addr.")
                },
            )?);
        }
        Ok(())
    }

    /// Scrapes the first member's metrics.
    pub(super) async fn scrape(&mut self) -> Result<String> {
        let [[_, client, _], _] = MEMBERS;
        let socket = self.dir.join(client);
        let result = tokio::select! {
            exposition = timeout(TIMEOUT, exercise_and_scrape(&socket)) => exposition.unwrap_or_else(|elapsed| Err(elapsed.into())),
            failure = self.first_exit() => Err(failure),
        };
        result.map_err(|failure| {
            failure
                .map_message(|message| format!("the temporary cluster failed: {message}"))
                .with_advice("--debug shows its log.")
        })
    }

    async fn first_exit(&mut self) -> Failure {
        loop {
            if let Some(status) =
                self.members.iter_mut().find_map(|member| member.try_wait().ok()?)
            {
                return Failure::new(format!("a member has ended with {status}"));
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

async fn exercise_and_scrape(socket: &Path) -> Result<String> {
    let client = Client::connect(Config::new([format!("unix://{}", socket.display())])).await?;
    // The read comes first, because the client retries it until there is a leader.
    client.get(TEST_KEY).await?;
    client.put(TEST_KEY, "").await?;
    client.delete(TEST_KEY).await?;
    let _watcher = client.watch(TEST_KEY).await?;
    let started_at = Instant::now();
    loop {
        let exposition = fetch::from_socket(socket).await?;
        if exposition.contains(ROUND_TRIP_TIME) || started_at.elapsed() > PROBE_WAIT {
            return Ok(exposition);
        }
        sleep(POLL_INTERVAL).await;
    }
}

impl Drop for TempCluster {
    fn drop(&mut self) {
        // The result of the command does not depend on the cleanup.
        for member in &mut self.members {
            let _ = member.kill().and_then(|()| member.wait());
        }
        let _ = fs::remove_dir_all(&self.dir);
    }
}
