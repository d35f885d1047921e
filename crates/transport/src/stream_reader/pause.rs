//! Lets the reader of an append stream wait for the owner, so that TCP holds the sender back.

use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

/// Where a paused reader continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Resume {
    SameStream,
    /// The messages that wait in the old stream are lost.
    NewStream,
}

/// The signals for the reader of one peer's append stream. They have no effect unless it is paused.
#[derive(Debug, Default)]
pub(crate) struct AppendPause {
    resume: Mutex<Option<oneshot::Sender<Resume>>>,
    /// Notified when an append arrives on the message stream. The peer sends it there only if it
    /// has given up the append stream.
    pub(super) abandoned: Notify,
}

impl AppendPause {
    pub(super) fn begin(&self) -> oneshot::Receiver<Resume> {
        let (sender, receiver) = oneshot::channel();
        *self.resume.lock() = Some(sender);
        receiver
    }

    pub(crate) fn end(&self, resume: Resume) {
        if let Some(sender) = self.resume.lock().take() {
            // The reader may have lost its connection meanwhile.
            let _ = sender.send(resume);
        }
    }
}
