//! Watchers of all keys during the faults. After a broken stream, each continues after the last
//! revision that it has received, with the same member or another one. They also request
//! progress notifications.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use api::etcdserverpb as pb;
use bytes::Bytes;
use harness::grpc::{Address, Call, Channel, Failure};
use parking_lot::Mutex;
use pb::watch_request::RequestUnion;
use tokio::task::JoinHandle;
use tokio::time::{MissedTickBehavior, sleep, timeout};

use super::calls;
use super::cluster::WAIT;
use super::history::{WatchHistory, WatchMessage};

/// The pause before a watcher connects again.
const RECONNECT_BACKOFF: Duration = Duration::from_millis(50);

/// The time between two progress requests of a watcher.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

/// How a watcher chooses its member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Placement {
    /// Always the same one.
    Fixed(usize),
    /// It moves to the next member at this interval.
    Rotating(Duration),
}

/// A running watcher.
#[derive(Debug)]
pub(super) struct Watcher {
    pub(super) name: String,
    shared: Arc<Shared>,
    task: JoinHandle<()>,
}

#[derive(Debug, Default)]
struct Shared {
    /// The revision up to which everything was received.
    received_revision: AtomicI64,
    messages: Mutex<Vec<WatchMessage>>,
    invalid_responses: Mutex<Vec<String>>,
}

impl Watcher {
    /// Starts a watcher from the first revision on.
    pub(super) fn start(
        name: String,
        addresses: &[Address],
        placement: Placement,
        with_previous: bool,
    ) -> Self {
        let shared = Arc::new(Shared::default());
        let watch_task = WatchTask { shared: Arc::clone(&shared), with_previous };
        let task = tokio::spawn(watch_task.watch(addresses.to_vec(), placement));
        Self { name, shared, task }
    }

    /// The revision up to which everything was received.
    pub(super) fn received_revision(&self) -> i64 {
        self.shared.received_revision.load(Ordering::Relaxed)
    }

    /// Stops the watcher. Returns what it has received, and responses that no server may send.
    pub(super) fn stop(self) -> (WatchHistory, Vec<String>) {
        self.task.abort();
        let messages = self.shared.messages.lock().clone();
        (WatchHistory { name: self.name, messages }, self.shared.invalid_responses.lock().clone())
    }
}

struct WatchTask {
    shared: Arc<Shared>,
    with_previous: bool,
}

impl WatchTask {
    async fn watch(self, addresses: Vec<Address>, placement: Placement) {
        let mut member = match placement {
            Placement::Fixed(member) => member,
            Placement::Rotating(_) => 0,
        };
        loop {
            let session = async {
                if let Ok((_channel, mut responses)) = self.open(&addresses[member]).await {
                    // An error only means that the stream has broken.
                    let _ = self.follow(&mut responses).await;
                }
                sleep(RECONNECT_BACKOFF).await;
            };
            match placement {
                Placement::Fixed(_) => session.await,
                Placement::Rotating(interval) => {
                    // The next member follows, whether the stream has ended or the time is over.
                    let _ = timeout(interval, session).await;
                    member = (member + 1) % addresses.len();
                }
            }
        }
    }

    async fn open(&self, address: &Address) -> Result<(Channel, Call), Failure> {
        let channel = Channel::connect_to(address).await?;
        let create = pb::WatchCreateRequest {
            key: Bytes::from_static(b"\0"),
            range_end: Bytes::from_static(b"\0"),
            start_revision: self.shared.received_revision.load(Ordering::Relaxed) + 1,
            progress_notify: true,
            prev_kv: self.with_previous,
            ..pb::WatchCreateRequest::default()
        };
        let responses = open(&channel, &[], create).await?;
        Ok((channel, responses))
    }

    async fn follow(&self, stream: &mut Call) -> Result<(), Failure> {
        let mut ticks = tokio::time::interval(PROGRESS_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                response = stream.next() => {
                    if !self.record_response(&response?) {
                        return Ok(());
                    }
                }
                _ = ticks.tick() => request_progress(stream)?,
            }
        }
    }

    /// Records a response. Returns whether the watcher can go on.
    fn record_response(&self, response: &pb::WatchResponse) -> bool {
        if response.created {
            return true;
        }
        match self.read(response) {
            Ok(message) => {
                let last =
                    message.events.last().map_or(message.header, |(change, _)| change.revision);
                self.shared.received_revision.fetch_max(last, Ordering::Relaxed);
                self.shared.messages.lock().push(message);
                true
            }
            Err(reason) => {
                self.shared.invalid_responses.lock().push(reason);
                false
            }
        }
    }

    fn read(&self, response: &pb::WatchResponse) -> Result<WatchMessage, String> {
        if response.canceled || response.fragment {
            return Err(format!("canceled or in pieces: {}", response.cancel_reason));
        }
        let header = response.header.as_ref().ok_or("a response without a header")?.revision;
        let mut events = Vec::new();
        for event in &response.events {
            let kv = event.kv.as_ref().ok_or("an event without a key")?;
            let is_deletion = event.r#type == api::mvccpb::event::EventType::Delete as i32;
            let change = calls::row(kv, is_deletion)?;
            let previous = match (&event.prev_kv, self.with_previous) {
                (Some(_), false) => return Err(format!("a row before {change} that nobody wants")),
                (Some(kv), true) => Some(calls::row(kv, false)?.value),
                (None, true) => Some(None),
                (None, false) => None,
            };
            events.push((change, previous));
        }
        Ok(WatchMessage { header, events })
    }
}

/// Opens a stream, and asks for one watcher.
pub(super) async fn open(
    channel: &Channel,
    metadata: &[(&str, &str)],
    create: pb::WatchCreateRequest,
) -> Result<Call, Failure> {
    let mut stream = channel.stream_with("/etcdserverpb.Watch/Watch", metadata).await?;
    let request_union = Some(RequestUnion::CreateRequest(create));
    stream.send(&pb::WatchRequest { request_union }, false)?;
    Ok(stream)
}

pub(super) fn request_progress(stream: &mut Call) -> Result<(), Failure> {
    let request_union = Some(RequestUnion::ProgressRequest(pb::WatchProgressRequest {}));
    stream.send(&pb::WatchRequest { request_union }, false)
}

/// Waits until all watchers have received everything up to `revision`.
pub(super) async fn wait_for(watchers: &[Watcher], revision: i64) -> Result<(), String> {
    let lagging = || watchers.iter().find(|watcher| watcher.received_revision() < revision);
    WAIT.until_async("the watchers", async || match lagging() {
        Some(lagging) => Err(format!(
            "{} has heard {}, not {revision}",
            lagging.name,
            lagging.received_revision()
        )),
        None => Ok(()),
    })
    .await
}
