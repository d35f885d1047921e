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
use crate::stream_reader::pause::AppendPause;
use crate::stream_writer::{SendOutcome, StreamType, Writer};
use crate::url::{PeerUrl, UrlPicker};

/// Another member of the cluster.
#[derive(Debug)]
pub(crate) struct Peer {
    pub(crate) id: u64,
    pub(crate) url_picker: Arc<UrlPicker>,
    pub(crate) status: Arc<Status>,
    pub(crate) append_pause: AppendPause,
    shared: Arc<Shared>,
    append_writer: Writer,
    message_writer: Writer,
    /// `None` once stopped.
    pipeline: Mutex<Option<mpsc::Sender<Message>>>,
    tasks: Mutex<Vec<AbortHandle>>,
    /// The tasks that probe the peer's URLs; they are restarted when the URLs change.
    probe_tasks: Mutex<Vec<AbortHandle>>,
    port_state: Mutex<PortState>,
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
        let url_picker = Arc::new(UrlPicker::new(urls));
        let status = Arc::new(Status::new(shared.config.id, id, shared.metrics.clone()));
        let pipeline = Pipeline {
            shared: Arc::clone(shared),
            to: id,
            url_picker: Arc::clone(&url_picker),
            status: Arc::clone(&status),
        };
        let peer = Arc::new(Self {
            id,
            url_picker,
            status,
            append_pause: AppendPause::default(),
            shared: Arc::clone(shared),
            append_writer: Writer::default(),
            message_writer: Writer::default(),
            pipeline: Mutex::new(Some(pipeline.start())),
            tasks: Mutex::default(),
            probe_tasks: Mutex::default(),
            port_state: Mutex::new(PortState::Unknown),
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
        peer.restart_probes();
        info!("remote-peer-id" = hex(id), "started remote peer");
        peer
    }

    fn restart_probes(&self) {
        let mut probes = self.probe_tasks.lock();
        probes.drain(..).for_each(|probe| probe.abort());
        *probes = probe::start(&self.shared, self.id, &self.url_picker.all());
    }

    pub(crate) fn update(&self, urls: Vec<PeerUrl>) {
        self.url_picker.update(urls);
        self.restart_probes();
    }

    pub(crate) fn stop(&self) {
        info!("remote-peer-id" = hex(self.id), "stopping remote peer");
        self.tasks
            .lock()
            .drain(..)
            .chain(self.probe_tasks.lock().drain(..))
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
        self.status.on_peer_stopped();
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
            StreamType::Append => &self.append_writer,
            StreamType::Message => &self.message_writer,
        }
    }

    pub(crate) fn open_streams(&self) -> usize {
        usize::from(self.append_writer.is_attached())
            + usize::from(self.message_writer.is_attached())
    }

    /// Queues a message for a stream or for the pipeline. If the queue is full, the message is
    /// dropped and the peer is reported as unreachable. [`Peer::flush`] must follow.
    pub(crate) fn send(&self, message: Message) {
        let msg_type = message.msg_type;
        let from = message.from;
        let mut channel_name = "pipeline";
        let mut outcome = SendOutcome::NotAttached(message);
        // A snapshot would delay the messages after it in a stream.
        if msg_type != MessageType::Snap {
            if msg_type == MessageType::App
                && let SendOutcome::NotAttached(message) = outcome
            {
                channel_name = "streamMsgAppV2";
                outcome = self.append_writer.send(message);
            }
            if let SendOutcome::NotAttached(message) = outcome {
                channel_name = "streamMsg";
                outcome = self.message_writer.send(message);
            }
        }
        if let SendOutcome::NotAttached(message) = outcome {
            channel_name = "pipeline";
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
            "remote-peer-name" = channel_name,
            "remote-peer-active" = self.status.is_active(),
            "dropped internal Raft message since sending buffer is full"
        );
        self.metrics().peer_sent_failures_total.with_label_values(&[&to]).inc();
    }

    /// Writes the messages that were queued for the streams.
    pub(crate) fn flush(&self) {
        self.append_writer.flush(&self.shared);
        self.message_writer.flush(&self.shared);
    }

    pub(crate) fn deactivate(&self, failure: Failure, reason: &dyn Display) {
        self.status.deactivate(failure, reason);
    }

    /// Records that a stream from the peer was opened.
    pub(crate) fn on_stream_opened(&self) {
        *self.port_state.lock() = PortState::Open;
    }

    /// Handles a connection that could not be opened.
    pub(crate) fn on_dial_failed(&self, err: &io::Error) {
        let mut port = self.port_state.lock();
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
        if self.append_writer.has_reader() || self.message_writer.has_reader() {
            return;
        }
        let mut port = self.port_state.lock();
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
            url_picker: Arc::new(UrlPicker::new(urls)),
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
