//! The state machine: a map of keys to values.

use std::collections::BTreeMap;

use bytes::Bytes;
use parking_lot::RwLock;

use crate::gob::{DecodeError, KeyValue};

/// The key-value store. API requests read it while the thread `raft` writes it.
#[derive(Debug, Default)]
pub(crate) struct Store(RwLock<BTreeMap<Vec<u8>, Bytes>>);

impl Store {
    pub(crate) fn get(&self, key: &[u8]) -> Option<Bytes> {
        self.0.read().get(key).cloned()
    }

    /// Applies a committed proposal.
    pub(crate) fn apply(&self, proposal: &[u8]) -> Result<(), DecodeError> {
        let KeyValue { key, value } = KeyValue::decode(proposal)?;
        self.0.write().insert(key, value.into());
        Ok(())
    }

    /// Returns the whole store as a JSON object. As in Go, this replaces bytes that are not valid
    /// UTF-8.
    pub(crate) fn snapshot(&self) -> Bytes {
        let entries = self.0.read();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let object: BTreeMap<String, String> =
            entries.iter().map(|(key, value)| (text(key), text(value))).collect();
        serde_json::to_vec(&object).expect("text can be written as JSON").into()
    }

    /// Replaces the whole store by a snapshot.
    pub(crate) fn recover(&self, snapshot: &[u8]) -> Result<(), serde_json::Error> {
        let object: BTreeMap<String, String> = serde_json::from_slice(snapshot)?;
        let entries = object.into_iter().map(|(key, value)| (key.into_bytes(), value.into()));
        *self.0.write() = entries.collect();
        Ok(())
    }
}

#[cfg(test)]
mod tests;
