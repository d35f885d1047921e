//! The connection between the thread `audit` and the other threads.

use std::io;
use std::sync::mpsc;

use audit::{Event, Summary};
use parking_lot::RwLock;
use tokio::sync::Notify;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

/// An event, with the channel on which its sender waits until the findings are stored.
pub(crate) type AuditInput = (Event, Option<mpsc::Sender<io::Result<()>>>);

#[derive(Debug)]
pub(crate) struct AuditLink {
    /// It needs no bound: the auditor has one task at a time, and Raft one snapshot per member.
    inputs: UnboundedSender<AuditInput>,
    /// Notified when a peer requests a hash.
    pub(crate) hash_requested: Notify,
    /// What the auditor has published.
    pub(crate) summary: RwLock<Summary>,
}

impl AuditLink {
    pub(crate) fn new(summary: Summary) -> (Self, UnboundedReceiver<AuditInput>) {
        let (inputs, receiver) = unbounded_channel();
        (Self { inputs, hash_requested: Notify::new(), summary: RwLock::new(summary) }, receiver)
    }

    /// The event is dropped if the member is stopping.
    pub(crate) fn send(&self, event: Event) {
        let _ = self.inputs.send((event, None));
    }

    /// Blocks until the auditor has handled the event, and stored what follows from it.
    pub(crate) fn send_durably(&self, event: Event) -> io::Result<()> {
        let (reply, stored) = mpsc::channel();
        let _ = self.inputs.send((event, Some(reply)));
        stored.recv().unwrap_or_else(|_| Err(io::Error::other("the member is stopping")))
    }
}
