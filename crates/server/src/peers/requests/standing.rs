//! Passes on what the comparisons have found: to clients, consensus, peers and promotions.

use std::collections::BTreeSet;
use std::time::Duration;

use api::Error;
use cluster::hex;
use parking_lot::Mutex;
use replica::Event;
use replica::comparison::Standing;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};
use tracing::{error, info, warn};

use super::PeerRequests;
use crate::peers::hedging::is_connected;
use crate::peers::http_client::PeerHttpClient;

/// How often a learner is asked whether it has compared its data.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The state that the comparisons share with the other tasks.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    /// The standing that consensus was last given.
    standing: Mutex<Standing>,
    /// The members that are known to have other data than the majority, or than this member.
    pub(crate) dissenters: Mutex<BTreeSet<u64>>,
    pub(crate) snapshot_installed: Notify,
}

impl Findings {
    pub(crate) fn standing(&self) -> Standing {
        *self.standing.lock()
    }
}

impl PeerRequests {
    /// Publishes the standing of this member's data. The caller repeats this, since the consensus
    /// queue may be full.
    pub(crate) fn publish_standing(&self, standing: Standing) {
        self.state.set_outvoted(standing == Standing::Outvoted);
        let mut published = self.findings.standing.lock();
        if *published == standing || self.consensus.try_send(Event::Compared(standing)).is_err() {
            return;
        }
        let previous = std::mem::replace(&mut *published, standing);
        drop(published);
        let cluster = self.state.cluster();
        let id = hex(self.state.member_id);
        let name = cluster.member(self.state.member_id).map(|member| member.name.as_str());
        match standing {
            Standing::Outvoted => error!(
                "local-member-id" = id,
                "local-member-name" = name,
                advice = format!(
                    "keep this member running, since it still votes. Start or replace any voter that is down. Then run `etcdctl member remove {id}`, and add this member again with an empty data directory; see docs/tasks/corrupt.md"
                ),
                "this member's data differs from that of a majority; it neither serves nor leads, and keeps its files"
            ),
            Standing::Disputed => error!(
                "local-member-id" = id,
                "local-member-name" = name,
                advice = "start the voters that are down, so that a majority decides. If their data is lost, compare the keys, and remove the member that is wrong; see docs/tasks/corrupt.md",
                "the members have different data, and no majority decides; this member sends no snapshots"
            ),
            Standing::Sound if previous.is_contradicted() => {
                info!("local-member-id" = id, "this member's data is no longer contradicted");
            }
            Standing::Sound | Standing::Unverified => {}
        }
    }

    /// Fails if a learner has other data than the voters, is still comparing it, or does not
    /// respond.
    pub(crate) async fn check_learner_data(&self, id: u64) -> Result<(), Error> {
        let cluster = self.state.cluster();
        let Some(learner) = cluster.member(id).filter(|member| member.is_learner) else {
            return Ok(());
        };
        let peer_client = PeerHttpClient::new(&self.tls, self.limits.short_request());
        let deadline = Instant::now() + peer_client.timeout;
        let mut standing = Standing::Unverified;
        while is_connected(&self.state, id)
            && let Ok(response) = peer_client.version_of(learner, false).await
        {
            standing = response.standing;
            if standing != Standing::Unverified || Instant::now() >= deadline {
                break;
            }
            sleep(POLL_INTERVAL).await;
        }
        let reason = if standing.is_contradicted() || self.findings.dissenters.lock().contains(&id)
        {
            "its data differs from that of the voters; replace it as docs/tasks/corrupt.md says"
        } else if standing == Standing::Unverified {
            "it does not respond, or has not compared its data yet; try again while it runs"
        } else {
            return Ok(());
        };
        warn!("requested-member-promote-id" = hex(id), reason, "rejecting member promote request");
        Err(Error::LearnerNotReady)
    }
}
