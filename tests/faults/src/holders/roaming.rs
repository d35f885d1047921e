//! Contenders that give up on calls for a lock, and go from member to member.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use api::etcdserverpb as pb;
use harness::grpc::Failure;
use sim::rng::Rng;
use tokio::time::{Instant, sleep, timeout};

use super::{Client, Contest, HOLD_MAX_MS, TTL, Victory};
use crate::history::leases::LOCK_KEYS;

/// The time between two keep-alives of a lease.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_millis(750);
/// How long a contender first waits for its lease before it tries another member.
const SESSION_TIMEOUT: Duration = Duration::from_millis(600);
/// The longest time for which a contender waits in one call, in milliseconds.
const PATIENCE_MAX_MS: u64 = 1000;
/// The number of calls after which a contender gives up its lease.
const ATTEMPTS_MAX: usize = 8;
/// How long a key may take to appear after its call has failed.
const LATE_KEY_WAIT: Duration = Duration::from_secs(4);

pub(super) struct Contender {
    members: Vec<Arc<Client>>,
    contest: Contest,
    rng: Rng,
    session_timeout: Duration,
}

impl Contender {
    pub(super) fn new(members: Vec<Arc<Client>>, contest: Contest, rng: Rng) -> Self {
        Self { members, contest, rng, session_timeout: SESSION_TIMEOUT }
    }

    /// Wins repeatedly. It abandons calls or lets them time out, and retries with the same lease.
    pub(super) async fn retry(mut self) {
        loop {
            let Some((home, lease)) = self.session().await else { continue };
            let victory =
                home.renew_during(lease, KEEP_ALIVE_INTERVAL, self.win_with_retries(lease)).await;
            home.leave(lease, victory).await;
        }
    }

    async fn win_with_retries(&mut self, lease: i64) -> Option<Victory> {
        for _ in 0..ATTEMPTS_MAX {
            let member = self.any_member();
            let patience = self.patience();
            let result = if self.rng.below(4) == 0 {
                member.acquire(lease, self.contest, Some(patience)).await.ok()
            } else {
                let call = member.acquire(lease, self.contest, None);
                timeout(patience, call).await.ok().and_then(Result::ok)
            };
            if result.is_some() {
                self.hold().await;
                return result;
            }
        }
        None
    }

    /// Makes one call with each lease. If that fails, it keeps the lease for as long as the call's
    /// key exists. Returns when the clients stop, and it has no such key.
    pub(super) async fn give_up(mut self) {
        while !self.members[0].shared.is_stopping.load(Ordering::Relaxed) {
            let Some((home, lease)) = self.session().await else { continue };
            let attempt = async {
                let deadline = (self.rng.below(2) == 0).then(|| self.patience());
                match self.any_member().acquire(lease, self.contest, deadline).await {
                    Ok(victory) => {
                        self.hold().await;
                        return Some(victory);
                    }
                    Err(Failure::Status(..)) => wait_for_cleanup(&home, lease, self.contest).await,
                    Err(_) => {}
                }
                None
            };
            let victory = home.renew_during(lease, KEEP_ALIVE_INTERVAL, attempt).await;
            home.leave(lease, victory).await;
        }
    }

    /// Gets a lease from a member that responds quickly.
    async fn session(&mut self) -> Option<(Arc<Client>, i64)> {
        let home = self.any_member();
        let lease = timeout(self.session_timeout, home.grant_with_key(TTL)).await;
        // Abandoned grants would overload a cluster whose members are all slow.
        self.session_timeout =
            if lease.is_ok() { SESSION_TIMEOUT } else { 2 * self.session_timeout };
        Some((home, lease.ok()??))
    }

    fn any_member(&mut self) -> Arc<Client> {
        Arc::clone(self.rng.pick(&self.members))
    }

    fn patience(&mut self) -> Duration {
        Duration::from_millis(self.rng.between(1, PATIENCE_MAX_MS))
    }

    async fn hold(&mut self) {
        sleep(Duration::from_millis(self.rng.below(2 * HOLD_MAX_MS))).await;
    }
}

/// Waits until the key of a failed call is gone, and has had some time to appear.
async fn wait_for_cleanup(home: &Client, lease: i64, contest: Contest) {
    let key = format!("{LOCK_KEYS}{}/{lease:x}", contest.name());
    let request = pb::RangeRequest { key: key.into(), ..Default::default() };
    let failed_at = Instant::now();
    loop {
        sleep(KEEP_ALIVE_INTERVAL).await;
        if failed_at.elapsed() < LATE_KEY_WAIT && !home.shared.is_stopping.load(Ordering::Relaxed) {
            continue;
        }
        let response = home.call::<pb::RangeResponse>("/etcdserverpb.KV/Range", &request).await;
        if response.is_some_and(|response| response.kvs.is_empty()) {
            return;
        }
    }
}
