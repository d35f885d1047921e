//! Changes of keys, as watchers receive them.

use std::sync::Arc;

use api::key_value::KeyValueRef;
use bytes::Bytes;

/// What happened to a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventKind {
    /// The key was created or overwritten.
    Put,
    /// The key was deleted.
    Delete,
}

/// One change of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// Put or delete.
    pub kind: EventKind,
    /// The serialized `mvccpb.KeyValue` of the event. After a delete it holds only key and
    /// `mod_revision`.
    pub kv: Bytes,
    /// The serialized `KeyValue` before the change. `None` if the key did not exist, or if the
    /// record was not read when the change was made (see [`EventBatch::with_prev`]).
    pub prev_kv: Option<Bytes>,
}

impl Event {
    /// The key, a slice of [`Event::kv`].
    #[must_use]
    pub fn key(&self) -> &[u8] {
        key_of(&self.kv)
    }
}

/// All changes of one revision, in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EventBatch {
    /// The main revision that all these events share.
    pub revision: i64,
    /// The events; never empty. They stay in their vector, because a deletion can have millions.
    pub events: Arc<Vec<Event>>,
    /// Whether every event of a key that existed before has its `prev_kv`.
    pub with_prev: bool,
}

/// The key of a record that this crate has written or checked.
pub(crate) fn key_of(kv: &[u8]) -> &[u8] {
    KeyValueRef::decode(kv).expect("a row was checked when it came in").key
}
