//! Agrees on slots for automatic defragmentation with the other members: fetches their reports,
//! serves this member's, and tells apply when to start. [`DefragSlots`] makes the decisions. The
//! same reports tell a member that is short of disk space how much the others have.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, TrySendError};
use std::time::Duration;

use api::http::PeerEndpoint;
use apply::{Command, DefragSlots, DefragState, Input, SlotAnswer, SlotReport, SlotStep};
use cluster::{Cluster, Member, hex};
use futures_util::StreamExt as _;
use parking_lot::{Mutex, MutexGuard};
use platform::{Clock, OsClock};
use tokio::sync::watch;
use tracing::{info, warn};
use transport::Call;

use crate::peers::hedging::{is_connected, query_all};
use crate::peers::http_client::PeerHttpClient;
use crate::peers::requests::PeerRequests;
use crate::shared::Shared;

/// The polling interval while the member waits for a slot.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The longest report that is read.
const REPORT_BYTES_MAX: usize = 16 << 10;

/// Coordinates defragmentation slots for this member. Its task and its endpoint both run on the
/// `peers` thread.
pub(crate) struct DefragCoordinator {
    slots: Mutex<DefragSlots>,
    state: watch::Receiver<DefragState>,
    requests: Arc<PeerRequests>,
    apply: SyncSender<Input>,
    peer_client: PeerHttpClient,
    clock: OsClock,
}

impl DefragCoordinator {
    pub(crate) fn new(shared: &Shared<'_>, requests: &Arc<PeerRequests>) -> Arc<Self> {
        let seed = shared.clock.unix_time().as_micros() as u64;
        Arc::new(Self {
            slots: Mutex::new(DefragSlots::new(shared.state.member_id, seed)),
            state: shared.defrag_state.subscribe(),
            requests: Arc::clone(requests),
            apply: shared.apply.clone(),
            peer_client: PeerHttpClient::new(&requests.tls, shared.config.request_timeout()),
            clock: shared.clock,
        })
    }

    /// The response body of the peer endpoint; `None` while automatic defragmentation is off.
    pub(crate) fn report_body(&self) -> Option<String> {
        self.updated_slots().report(self.clock.monotonic()).map(|report| report.to_string())
    }

    /// Takes a slot whenever the database needs one. Ends with the apply thread.
    pub(crate) async fn run(self: Arc<Self>) {
        tokio::spawn(Arc::clone(&self).poll_peer_space());
        let mut state_changes = self.state.clone();
        while state_changes.changed().await.is_ok() {
            let mut waiting_for = None;
            while self.updated_slots().is_waiting() {
                let responses = self.fetch_reports(DefragSlots::asks).await;
                let step = self.updated_slots().handle_answers(self.clock.monotonic(), &responses);
                match step {
                    SlotStep::Confirm => continue,
                    SlotStep::Begin => self.defragment(&responses).await,
                    SlotStep::Wait(Some(id)) if waiting_for.replace(id) != Some(id) => {
                        info!("remote-member-id" = hex(id), "waiting for a turn to defragment");
                    }
                    SlotStep::Wait(_) => {}
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
    }

    /// Polls the other voters for their reports for as long as apply needs them, even during a
    /// defragmentation.
    async fn poll_peer_space(self: Arc<Self>) {
        let mut state_changes = self.state.clone();
        while state_changes.wait_for(|state| state.asks_for_room).await.is_ok() {
            let responses = self.fetch_reports(|_, member| !member.is_learner).await;
            // If the queue is full, the next round delivers newer responses.
            if let Err(TrySendError::Disconnected(_)) =
                self.apply.try_send(Input::OtherDisks(responses))
            {
                return;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// The slots, with the latest state of this member.
    fn updated_slots(&self) -> MutexGuard<'_, DefragSlots> {
        let mut slots = self.slots.lock();
        slots.update(self.clock.monotonic(), *self.state.borrow(), self.requests.state.is_leader());
        slots
    }

    async fn defragment(&self, responses: &BTreeMap<u64, SlotAnswer>) {
        for (id, _) in responses.iter().filter(|(_, response)| **response == SlotAnswer::Silent) {
            warn!(
                "remote-member-id" = hex(*id),
                "taking a turn to defragment although a member does not answer"
            );
        }
        // The commit thread logs the result.
        self.requests.command(Command::DefragmentIfDue).await;
        self.slots.lock().handle_finished();
    }

    async fn fetch_reports(
        &self,
        should_query: fn(&Cluster, &Member) -> bool,
    ) -> BTreeMap<u64, SlotAnswer> {
        let state = &self.requests.state;
        let cluster = state.cluster();
        let is_queried =
            |peer: &&Member| peer.id != cluster.local_id() && should_query(&cluster, peer);
        let peers = cluster.members().filter(is_queried);
        let request = |member| fetch_report(member, &self.peer_client);
        let responses: Vec<_> =
            query_all(peers, |id| is_connected(state, id), request).collect().await;
        let answers = responses.into_iter();
        answers.map(|(member, answer)| (member.id, answer.unwrap_or(SlotAnswer::Silent))).collect()
    }
}

/// Tries each of a member's URLs until one returns its report.
pub(super) async fn fetch_report(member: &Member, peer_client: &PeerHttpClient) -> SlotAnswer {
    let mut result = SlotAnswer::Down;
    for call in
        member.peer_urls.iter().flat_map(|url| peer_client.call(url, PeerEndpoint::DefragSlot))
    {
        match peer_client
            .connections
            .send(Call { answer_bytes_max: REPORT_BYTES_MAX, ..call })
            .await
        {
            Ok(response) if matches!(response.status, 200 | 404) => {
                let text = String::from_utf8_lossy(&response.body);
                if let Some(report) = SlotReport::parse(&text, member.id) {
                    return SlotAnswer::Report(report);
                }
                if result == SlotAnswer::Down {
                    result = SlotAnswer::Absent;
                }
            }
            Err(err) if err.kind() == ErrorKind::ConnectionRefused => {}
            Ok(_) | Err(_) => result = SlotAnswer::Silent,
        }
    }
    result
}
