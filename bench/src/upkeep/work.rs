//! The kinds of maintenance, and the data that each one needs.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use client::{Client, Put};
use harness::process;
use harness::server::{Member, Server, initial_cluster};
use tokio::time::sleep;

use crate::keys::{MAX_IN_FLIGHT, TXN_PUTS, VALUE, call_all, key, write};
use crate::rounds::Result;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Long enough to attach all keys to their leases before the first lease expires.
const LEASE_TTL: Duration = Duration::from_secs(6);
const EXPIRY_TIMEOUT: Duration = Duration::from_secs(1800);

/// What a member does while its latency is measured.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Work {
    Idle,
    Compaction,
    Defragmentation,
    ClientSnapshot,
    MemberSnapshot,
    /// A tenth as many keys as the member has expire, ten with each lease.
    Expiry,
    /// Lists of a tenth of the keys, whole and in pages.
    Lists,
}

/// The member under test.
pub(super) struct Target<'a> {
    pub(super) binary: &'a Path,
    pub(super) member: &'a Member,
    pub(super) keys: u64,
}

impl Work {
    /// The order of a round. The disk can stall while it frees the files that a defragmentation has
    /// replaced, so only the first snapshot to a client shows what a snapshot costs by itself.
    pub(super) const ALL: [(Self, &str); 8] = [
        (Self::Idle, "idle"),
        (Self::ClientSnapshot, "snapshot to a client"),
        (Self::Compaction, "compaction"),
        (Self::Defragmentation, "defragmentation"),
        (Self::ClientSnapshot, "snapshot to a client after a defragmentation"),
        (Self::MemberSnapshot, "snapshot to a member"),
        (Self::Expiry, "expiry"),
        (Self::Lists, "large lists"),
    ];

    /// Whether the work can be done again without new data.
    pub(super) fn is_repeatable(self) -> bool {
        !matches!(self, Self::Compaction | Self::Expiry)
    }
}

impl Target<'_> {
    /// Writes each key once.
    pub(super) async fn fill(&self, client: &Client) -> Result {
        write(client, (0..self.keys).map(|number| Put::new(key(number), VALUE))).await
    }

    /// Writes the data that `work` consumes. This is not measured.
    pub(super) async fn prepare(&self, client: &Client, work: Work) -> Result {
        match work {
            Work::Compaction => {
                let mut random = fastrand::Rng::with_seed(2);
                // The keys of a transaction must differ, so each has another remainder.
                let spread = TXN_PUTS as u64;
                let numbers =
                    (0..self.keys).map(|n| random.u64(..self.keys / spread) * spread + n % spread);
                let puts = numbers.map(|number| Put::new(key(number), VALUE));
                write(client, puts).await
            }
            Work::Expiry => {
                let first_expiry = Instant::now() + LEASE_TTL;
                let ttl = LEASE_TTL.as_secs().cast_signed();
                call_all(
                    MAX_IN_FLIGHT,
                    (1..=self.leases()).map(|id| client.lease_grant(ttl).id(id)),
                )
                .await?;
                let puts = (0..self.leases() * 10).map(|number| {
                    Put::new(format!("/leased/{number:024}"), VALUE).lease(number / 10 + 1)
                });
                write(client, puts).await?;
                tokio::time::sleep_until(first_expiry.into()).await;
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Does `work` once, and returns when it is finished.
    pub(super) async fn perform(&self, client: &Client, work: Work) -> Result {
        match work {
            Work::Idle => sleep(POLL_INTERVAL).await,
            Work::Compaction => {
                let header = client.get("/").await?.header.unwrap_or_default();
                client.compact(header.revision, true).await?;
            }
            Work::Defragmentation => drop(client.defragment(&self.member.endpoint()).await?),
            Work::ClientSnapshot => {
                let mut snapshot = client.snapshot().await?;
                while snapshot.next().await?.is_some() {}
            }
            Work::MemberSnapshot => self.add_and_remove_learner(client).await?,
            Work::Expiry => {
                // Counting all keys repeatedly would be a load of its own, so the last key is
                // awaited first.
                let last = format!("/leased/{:024}", self.leases() * 10 - 1);
                let started_at = Instant::now();
                for prefix in [last.as_str(), "/leased/"] {
                    while client.get(prefix).prefix().count_only().await?.count > 0 {
                        if started_at.elapsed() > EXPIRY_TIMEOUT {
                            return Err(format!("{prefix} has not expired in time").into());
                        }
                        sleep(POLL_INTERVAL).await;
                    }
                }
            }
            Work::Lists => self.list(client).await?,
        }
        Ok(())
    }

    fn leases(&self) -> i64 {
        (self.keys / 100).cast_signed()
    }

    /// Lists keys in one response, in pages as Kubernetes does, and as a stream.
    async fn list(&self, client: &Client) -> Result {
        const PAGE_KEYS: u16 = 10_000;
        let end = self.keys / 10;
        client.get(key(0)).range(key(end)).await?;
        for first in (0..end).step_by(PAGE_KEYS.into()) {
            client.get(key(first)).range(key(end)).limit(PAGE_KEYS.into()).await?;
        }
        let mut stream = client.get(key(0)).range(key(end)).stream().await?;
        while stream.next().await?.is_some() {}
        Ok(())
    }

    /// The learner stands for another machine: it has the priority of this thread, and its files
    /// are in memory.
    async fn add_and_remove_learner(&self, client: &Client) -> Result {
        let dir = Path::new("/dev/shm").join(format!("upkeep-{}", std::process::id()));
        let learner = Member::named("learner", dir.join("data"));
        let added = client.member_add_as_learner([learner.peer_url()]).await?;
        let members = initial_cluster([self.member, &learner]);
        let flags = ["--initial-cluster", &members, "--initial-cluster-state", "existing"];
        let received =
            Server::start_within(self.binary, &learner, &flags, Duration::from_secs(300))
                .and_then(|server| server.wait_for_log("applied snapshot"));
        std::fs::remove_dir_all(dir)?;
        client.member_remove(added.member.unwrap_or_default().id).await?;
        Ok(received?)
    }
}

/// Gives this thread, and the processes that it starts, only the CPU time that others leave. The
/// clients of maintenance would otherwise compete with the member, which they don't from a machine
/// of their own.
pub(super) fn set_idle_priority() -> std::result::Result<(), String> {
    let thread = std::fs::read_link("/proc/thread-self").map_err(|err| err.to_string())?;
    let mut chrt = Command::new("chrt");
    chrt.args(["--idle", "--pid", "0"]).args(thread.file_name());
    process::run(&mut chrt, b"", Duration::from_secs(10))?.success("chrt").map(drop)
}
