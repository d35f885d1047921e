//! A member that refuses to run because it has [lost its data](replica::identity) tells its peers,
//! so that their logs and metrics name it. No Raft message can carry that, since it must send none.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::http::PeerEndpoint;
use cluster::{TimeLimits, has_seen_run, hex};
use futures_util::future::join_all;
use http::HeaderName;
use metrics::{Metrics, optional};
use parking_lot::Mutex;
use prometheus::IntGaugeVec;
use rpc::State;
use tokio::time::{sleep, timeout};
use tracing::warn;
use transport::LOST_DATA_HEADER;

use super::http_client::PeerHttpClient;

/// How often a member looks whether an emptied peer has been replaced, or has returned.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Tells the members at `urls` that the member `id` has lost its data, as far as they are quick to
/// respond.
pub(crate) async fn announce(client: &PeerHttpClient, id: u64, urls: &[String]) {
    let tell = async |url: &String| {
        let mut call = client.call(url, PeerEndpoint::Members).ok()?;
        call.headers.push((HeaderName::from_static(LOST_DATA_HEADER), hex(id).try_into().ok()?));
        client.connections.send(call).await.ok()
    };
    let _ = timeout(TimeLimits::GRACE, join_all(urls.iter().map(tell))).await;
}

/// The peers that have announced the loss of their data.
pub(crate) struct EmptiedPeers {
    state: Arc<State>,
    gauge: IntGaugeVec,
    announced_at: Mutex<BTreeMap<u64, Instant>>,
}

impl EmptiedPeers {
    pub(crate) fn new(state: Arc<State>, metrics: &Metrics) -> Arc<Self> {
        let gauge = optional::server_peer_lost_data();
        metrics.show(vec![Box::new(gauge.clone())]);
        Arc::new(Self { state, gauge, announced_at: Mutex::default() })
    }

    /// Reports the member `id` until it is removed, or connects again.
    pub(crate) async fn report(self: Arc<Self>, id: u64) {
        let is_valid = id != self.state.member_id && has_seen_run(&self.state.cluster(), id);
        if !is_valid || self.announced_at.lock().insert(id, Instant::now()).is_some() {
            return;
        }
        self.log(id);
        self.gauge.with_label_values(&[&hex(id)]).set(1);
        while !self.is_resolved(id) {
            sleep(CHECK_INTERVAL).await;
        }
        self.announced_at.lock().remove(&id);
        let _ = self.gauge.remove_label_values(&[&hex(id)]);
    }

    fn is_resolved(&self, id: u64) -> bool {
        let connected_at = self.state.active_since.read().get(&id).copied();
        self.state.cluster().member(id).is_none()
            || connected_at > self.announced_at.lock().get(&id).copied()
    }

    fn log(&self, id: u64) {
        let Some(member) = self.state.cluster().member(id).cloned() else { return };
        let advice = format!(
            "give it its data directory back, or replace it: `etcdctl member remove {id:x}`, `etcdctl member add --learner --peer-urls={} -- {}`, and go on as its own log says",
            shell::word(&member.peer_urls.join(",")),
            shell::word(&member.name)
        );
        warn!(
            "remote-member-id" = hex(id),
            "remote-member-name" = member.name,
            advice,
            "a member has started without its data, and refuses to run"
        );
    }
}
