//! The scenarios in which a follower falls behind, while clients go on using it. If there are
//! users, some lose their access meanwhile.

use std::time::Duration;

use api::etcdserverpb as pb;
use harness::grpc::{Call, Channel};
use harness::injection::Injection;
use harness::network::Link;
use tokio::time::{sleep, timeout};

use super::cluster::{TIMEOUT, WAIT, connect};
use super::revocations::Revocations;
use super::scenario::{REVISIONS_TO_SNAPSHOT, Scenario};
use super::stories::FAULT_DURATION;
use super::watchers;

/// The delay in each direction of a lagging member's links. It is too short for an election.
const LAG_MS: u64 = 400;
/// How long a member lags or is deaf. This is longer than its request timeout.
const LONG_FAULT: Duration = Duration::from_secs(15);
/// An fsync of a hung disk takes longer than any wait of a scenario.
const HANG: Duration = TIMEOUT.saturating_mul(3);
/// A progress request counts as dropped after this time.
const SILENCE: Duration = Duration::from_secs(1);
/// A key that is never written.
const QUIET_KEY: &str = "x/quiet";

/// Why a follower falls behind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Handicap {
    /// Its links are slow.
    Lagging,
    /// It is partitioned from the others, until it needs a snapshot.
    CutOff,
    /// It receives nothing, but its proposals still reach the leader.
    Deaf,
    Paused,
    /// Its disk hangs.
    Stalled,
}

impl Scenario {
    pub(super) async fn handicap_follower(&mut self, handicap: Handicap) -> Result<(), String> {
        let (leader, member) = self.leader_and_follower().await?;
        let others = self.cluster.others(&[member]);
        let mut revocations =
            Revocations::prepare(&self.cluster, leader, &self.load.record).await?;
        let address = self.cluster.address(member);
        let channel = connect(&address).await?;
        let mut needs_leader = watch_quiet_key(&channel, &[("hasleader", "true")]).await?;
        let mut ordinary = watch_quiet_key(&channel, &[]).await?;

        self.log_step(&format!("m{member}: {handicap:?}"));
        let injection = self.impose(handicap, member)?;
        revocations.revoke().await?;
        match handicap {
            Handicap::Lagging => sleep(LONG_FAULT).await,
            Handicap::Paused => sleep(FAULT_DURATION).await,
            Handicap::CutOff => {
                self.wait_for_revisions(REVISIONS_TO_SNAPSHOT).await?;
                expect_end(&mut needs_leader).await?;
            }
            Handicap::Deaf => {
                sleep(LONG_FAULT).await;
                expect_end(&mut needs_leader).await?;
            }
            Handicap::Stalled => {
                expect_end(&mut needs_leader).await?;
                expect_no_progress(&mut ordinary).await?;
            }
        }
        self.wait_serving(&others).await?;

        drop(injection);
        self.cluster.resume(member);
        self.heal(handicap == Handicap::CutOff)?;
        revocations.try_all();
        self.wait_serving(&[member]).await?;
        revocations.try_all();
        self.users = revocations.finish(&self.cluster).await?;
        Ok(())
    }

    fn impose(&mut self, handicap: Handicap, member: usize) -> Result<Option<Injection>, String> {
        let others = self.cluster.others(&[member]);
        match handicap {
            Handicap::Lagging => {
                let link = Link { delay_ms: (LAG_MS, LAG_MS), ..Link::default() };
                self.network()?.set(&[member], &others, link);
                self.network()?.set(&others, &[member], link);
            }
            Handicap::CutOff => self.partition(&[member], &others)?,
            Handicap::Deaf => self.network()?.cut(&others, &[member]),
            Handicap::Paused => self.cluster.pause(member),
            Handicap::Stalled => return self.delay_syncs(member, HANG).map(Some),
        }
        Ok(None)
    }
}

/// Opens a stream with a watcher that gets no events.
async fn watch_quiet_key(channel: &Channel, metadata: &[(&str, &str)]) -> Result<Call, String> {
    let create = pb::WatchCreateRequest { key: QUIET_KEY.into(), ..Default::default() };
    WAIT.until_async("a watcher", async || -> Result<Call, String> {
        let mut stream = watchers::open(channel, metadata, create.clone()).await?;
        let response: pb::WatchResponse = stream.next().await?;
        if response.canceled { Err(response.cancel_reason) } else { Ok(stream) }
    })
    .await
}

async fn expect_end(stream: &mut Call) -> Result<(), String> {
    let end = async { while stream.next_encoded().await.is_ok() {} };
    let reason = "a member that falls behind does not end a stream that requires a leader";
    timeout(TIMEOUT, end).await.map_err(|_| reason.to_owned())
}

async fn expect_no_progress(stream: &mut Call) -> Result<(), String> {
    WAIT.until_async("a stalled member to stop sending progress", async || {
        watchers::request_progress(stream).is_err()
            || !matches!(timeout(SILENCE, stream.next_encoded()).await, Ok(Ok(_)))
    })
    .await
}
