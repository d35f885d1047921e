//! Passes on the result of a write that is applied after its call has timed out, for the tasks that
//! must then undo it.

use std::collections::HashMap;

use apply::{Outcome, Reply};
use bytes::Bytes;
use tokio::sync::oneshot;

use crate::call::CallKey;

/// The listeners for late results. Dropping a sender says that no result will come.
#[derive(Debug, Default)]
pub(crate) struct LateResults {
    /// Those whose calls have not ended.
    by_call: HashMap<CallKey, oneshot::Sender<Outcome>>,
    /// Those whose writes may still be applied, by request ID, each with the data of its entry.
    in_doubt: HashMap<u64, (Bytes, oneshot::Sender<Outcome>)>,
}

impl LateResults {
    /// Adds a listener for the write that an open call is about to propose.
    pub(crate) fn listen(&mut self, call: CallKey, listener: oneshot::Sender<Outcome>) {
        self.by_call.insert(call, listener);
    }

    /// Records that a call ends without the result of a write that it has proposed.
    pub(super) fn on_in_doubt(&mut self, call: CallKey, id: u64, entry: &Bytes) {
        if let Some(listener) = self.by_call.remove(&call) {
            self.in_doubt.retain(|_, (_, listener)| !listener.is_closed());
            self.in_doubt.insert(id, (entry.clone(), listener));
        }
    }

    #[inline]
    pub(super) fn on_call_ended(&mut self, call: CallKey) {
        if !self.by_call.is_empty() {
            self.by_call.remove(&call);
        }
    }

    /// Takes a reply for which no call waits.
    pub(super) fn on_reply(&mut self, reply: &Reply) {
        if self.in_doubt.get(&reply.id).is_some_and(|(entry, _)| *entry == reply.entry)
            && let Some((_, listener)) = self.in_doubt.remove(&reply.id)
            && let Ok(outcome) = &reply.result
        {
            // The listener may have given up.
            let _ = listener.send(outcome.clone());
        }
    }
}
