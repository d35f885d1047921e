//! A peer: routes each outgoing message to a stream or the pipeline, and runs their tasks.

use std::fmt::Display;
use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use raft::{Message, MessageType, SnapshotStatus};
use tokio::sync::mpsc;
use tokio::task::AbortHandle;
use tracing::{info, warn};

use crate::Config;
use crate::event::Event;
use crate::hex;
use crate::metrics::Metrics;
use crate::pipeline::Pipeline;
use crate::probe;
use crate::shared::Shared;
use crate::status::{Failure, Status};
use crate::stream_reader::Reader;
use crate::stream_writer::{SendOutcome, StreamType, Writer};
use crate::url::{PeerUrl, Picker};

/// Another member of the cluster.
#[derive(Debug)]
pub(crate) struct Peer {
    pub(crate) id: u64,
    pub(crate) picker: Arc<Picker>,
    pub(crate) status: Arc<Status>,
    shared: Arc<Shared>,
    appends: Writer,
    messages: Writer,
    /// `None` once stopped.
    pipeline: Mutex<Option<mpsc::Sender<Message>>>,
    tasks: Mutex<Vec<AbortHandle>>,
    /// The tasks that probe the peer's URLs; they are restarted when the URLs change.
    probes: Mutex<Vec<AbortHandle>>,
    port: Mutex<PortState>,
}

/// The observed state of the peer's port since [`Event::Gone`] was last reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PortState {
    Unknown,
    /// It has served a stream.
    Open,
    /// It has served a stream, and has refused the last connection.
    Closed,
}

impl Peer {
    pub(crate) fn start(shared: &Arc<Shared>, id: u64, urls: Vec<PeerUrl>) -> Arc<Self> {
        info!("remote-peer-id" = hex(id), "starting remote peer");
        let picker = Arc::new(Picker::new(urls));
        let status = Arc::new(Status::new(shared.config.id, id, shared.metrics.clone()));
        let pipeline = Pipeline {
            shared: Arc::clone(shared),
            to: id,
            picker: Arc::clone(&picker),
            status: Arc::clone(&status),
        };
        let peer = Arc::new(Self {
            id,
            picker,
            status,
            shared: Arc::clone(shared),
            appends: Writer::default(),
            messages: Writer::default(),
            pipeline: Mutex::new(Some(pipeline.start())),
            tasks: Mutex::default(),
            probes: Mutex::default(),
            port: Mutex::new(PortState::Unknown),
        });
        for stream in [StreamType::Append, StreamType::Message] {
            info!(
                "stream-writer-type" = stream.name(),
                "local-member-id" = hex(shared.config.id),
                "remote-peer-id" = hex(id),
                "started stream writer with remote peer"
            );
            let reader = Reader::new(Arc::clone(&peer), stream);
            peer.tasks.lock().push(shared.handle.spawn(reader.run()).abort_handle());
        }
        peer.probe();
        info!("remote-peer-id" = hex(id), "started remote peer");
        peer
    }

    fn probe(&self) {
        let mut probes = self.probes.lock();
        probes.drain(..).for_each(|probe| probe.abort());
        *probes = probe::start(&self.shared, self.id, &self.picker.all());
    }

    pub(crate) fn update(&self, urls: Vec<PeerUrl>) {
        self.picker.update(urls);
        self.probe();
    }

    pub(crate) fn stop(&self) {
        info!("remote-peer-id" = hex(self.id), "stopping remote peer");
        self.tasks
            .lock()
            .drain(..)
            .chain(self.probes.lock().drain(..))
            .for_each(|task| task.abort());
        let local = hex(self.local_id());
        let remote = hex(self.id);
        for stream in [StreamType::Append, StreamType::Message] {
            if self.writer(stream).finish() {
                info!(
                    "stream-writer-type" = stream.name(),
                    "remote-peer-id" = remote,
                    "stopped TCP streaming connection with remote peer"
                );
            }
            info!(
                "stream-reader-type" = stream.name(),
                "local-member-id" = local,
                "remote-peer-id" = remote,
                "stopped stream reader with remote peer"
            );
        }
        *self.pipeline.lock() = None;
        info!(
            "local-member-id" = local,
            "remote-peer-id" = remote,
            "stopped HTTP pipelining with remote peer"
        );
        self.status.forget();
        info!("remote-peer-id" = hex(self.id), "stopped remote peer");
    }

    /// Registers a task that is aborted when the peer is stopped.
    pub(crate) fn register_task(&self, task: AbortHandle) {
        let mut tasks = self.tasks.lock();
        tasks.retain(|task| !task.is_finished());
        tasks.push(task);
    }

    pub(crate) const fn shared(&self) -> &Arc<Shared> {
        &self.shared
    }

    pub(crate) fn config(&self) -> &Config {
        &self.shared.config
    }

    pub(crate) fn metrics(&self) -> &Metrics {
        &self.shared.metrics
    }

    pub(crate) fn local_id(&self) -> u64 {
        self.shared.config.id
    }

    pub(crate) const fn writer(&self, stream: StreamType) -> &Writer {
        match stream {
            StreamType::Append => &self.appends,
            StreamType::Message => &self.messages,
        }
    }

    pub(crate) fn open_streams(&self) -> usize {
        usize::from(self.appends.is_attached()) + usize::from(self.messages.is_attached())
    }

    /// Queues a message for a stream or for the pipeline. If the queue is full, the message is
    /// dropped and the peer is reported as unreachable. [`Peer::flush`] must follow.
    pub(crate) fn send(&self, message: Message) {
        let msg_type = message.msg_type;
        let from = message.from;
        let mut name = "pipeline";
        let mut outcome = SendOutcome::NotAttached(message);
        // A snapshot would delay the messages after it in a stream.
        if msg_type != MessageType::Snap {
            if msg_type == MessageType::App
                && let SendOutcome::NotAttached(message) = outcome
            {
                name = "streamMsgAppV2";
                outcome = self.appends.send(message);
            }
            if let SendOutcome::NotAttached(message) = outcome {
                name = "streamMsg";
                outcome = self.messages.send(message);
            }
        }
        if let SendOutcome::NotAttached(message) = outcome {
            name = "pipeline";
            let pipeline = self.pipeline.lock();
            let Some(pipeline) = &*pipeline else { return };
            outcome = match pipeline.try_send(message) {
                Ok(()) => SendOutcome::Queued,
                Err(_) => SendOutcome::Full,
            };
        }
        if matches!(outcome, SendOutcome::Queued) {
            return;
        }
        self.shared.report(Event::Unreachable(self.id));
        if msg_type == MessageType::Snap {
            let status = SnapshotStatus::Failure;
            self.shared.report(Event::Snapshot { to: self.id, status });
        }
        let to = hex(self.id);
        warn!(
            "message-type" = msg_type.name(),
            "local-member-id" = hex(self.local_id()),
            from = hex(from),
            "remote-peer-id" = to,
            "remote-peer-name" = name,
            "remote-peer-active" = self.status.is_active(),
            "dropped internal Raft message since sending buffer is full"
        );
        self.metrics().peer_sent_failures_total.with_label_values(&[&to]).inc();
    }

    /// Writes the messages that were queued for the streams.
    pub(crate) fn flush(&self) {
        self.appends.flush(&self.shared);
        self.messages.flush(&self.shared);
    }

    pub(crate) fn deactivate(&self, failure: Failure, reason: &dyn Display) {
        self.status.deactivate(failure, reason);
    }

    /// Records that a stream from the peer was opened.
    pub(crate) fn on_stream_opened(&self) {
        *self.port.lock() = PortState::Open;
    }

    /// Handles a connection that could not be opened.
    pub(crate) fn on_dial_failed(&self, err: &io::Error) {
        let mut port = self.port.lock();
        if *port != PortState::Unknown {
            let is_refused = err.kind() == io::ErrorKind::ConnectionRefused;
            *port = if is_refused { PortState::Closed } else { PortState::Open };
        }
        drop(port);
        self.report_if_gone();
    }

    /// Reports a peer whose process has exited. A closed port alone may be that of a proxy, so the
    /// peer must also have closed the streams that it has requested from this member. Either can be
    /// noticed first.
    pub(crate) fn report_if_gone(&self) {
        if self.appends.has_reader() || self.messages.has_reader() {
            return;
        }
        let mut port = self.port.lock();
        if *port == PortState::Closed {
            *port = PortState::Unknown;
            drop(port);
            self.shared.report(Event::Gone(self.id));
        }
    }
}

/// A member that has contacted this one, but is not in the local Raft log yet. It is only sent
/// responses, through a pipeline.
#[derive(Debug)]
pub(crate) struct Remote {
    id: u64,
    status: Arc<Status>,
    pipeline: mpsc::Sender<Message>,
}

impl Remote {
    pub(crate) fn start(shared: &Arc<Shared>, id: u64, urls: Vec<PeerUrl>) -> Self {
        let status = Arc::new(Status::new(shared.config.id, id, shared.metrics.clone()));
        let pipeline = Pipeline {
            shared: Arc::clone(shared),
            to: id,
            picker: Arc::new(Picker::new(urls)),
            status: Arc::clone(&status),
        };
        Self { id, status, pipeline: pipeline.start() }
    }

    pub(crate) fn send(&self, shared: &Shared, message: Message) {
        let msg_type = message.msg_type;
        let from = message.from;
        if self.pipeline.try_send(message).is_ok() {
            return;
        }
        let to = hex(self.id);
        warn!(
            "message-type" = msg_type.name(),
            "local-member-id" = hex(shared.config.id),
            from = hex(from),
            "remote-peer-id" = to,
            "remote-peer-active" = self.status.is_active(),
            "dropped Raft message since sending buffer is full (overloaded network)"
        );
        shared.metrics.peer_sent_failures_total.with_label_values(&[&to]).inc();
    }
}
