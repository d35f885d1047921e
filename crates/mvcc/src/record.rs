//! Decodes the records of bucket `key`, and builds records without values from the index.

use api::key_value::KeyValueRef;
use api::wire::Encode;
use bytes::Bytes;

use crate::index::KeyState;
use crate::rev::REV_KEY_BYTES;
use crate::{Error, Rev};

pub(crate) fn decode(record: &[u8]) -> Result<KeyValueRef<'_>, Error> {
    #[cfg(test)]
    crate::meter::count(|cost| cost.decoded += 1);
    KeyValueRef::decode(record)
        .map_err(|_| Error::Corrupted { bucket: "key", what: "a value is not a KeyValue" })
}

pub(crate) fn rev_of(key: &[u8; REV_KEY_BYTES]) -> Rev {
    Rev::from_key(key).expect("the key was made from a revision").0
}

/// Panics because the index has a revision that the backend lacks: continuing would return wrong
/// results.
pub(crate) fn missing_record<T>(rev: Rev) -> T {
    panic!("range failed to find revision {}/{} in bucket key", rev.main, rev.sub)
}

pub(crate) fn index_kv<'a>(key: &'a [u8], state: &KeyState, lease: i64) -> KeyValueRef<'a> {
    KeyValueRef {
        key,
        create_revision: state.created,
        mod_revision: state.modified.main,
        version: state.version,
        value: b"",
        lease,
    }
}

/// The record without its value; `None` if the index lacks its lease.
pub(crate) fn encode_index_kv(key: &[u8], state: &KeyState) -> Option<Bytes> {
    Some(index_kv(key, state, state.lease?).encode_to_vec().into())
}
