//! Reads one version of a key, and renders it.

use bytes::Bytes;
use client::{EtcdError, KeyValue};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::error::{Code, Result};
use crate::readable::{Readable, View};
use crate::store::Store;
use crate::wire::{Base64, Key, LeaseId};

#[derive(Debug, Deserialize)]
pub(crate) struct ValueRequest {
    pub(super) key: Base64,
    pub(super) revision: Option<i64>,
    #[serde(flatten)]
    pub(super) view: View,
}

#[derive(Debug, Deserialize)]
pub(crate) struct RenderRequest {
    key: Base64,
    value: Base64,
    #[serde(flatten)]
    view: View,
}

/// What is known about a version of a key, without its value.
#[derive(Debug, Serialize)]
pub(super) struct Version {
    mod_revision: i64,
    create_revision: i64,
    version: i64,
    size: usize,
    lease: Option<LeaseId>,
}

impl From<&KeyValue> for Version {
    fn from(kv: &KeyValue) -> Self {
        Self {
            mod_revision: kv.mod_revision,
            create_revision: kv.create_revision,
            version: kv.version,
            size: kv.value.len(),
            lease: if kv.lease == 0 { None } else { Some(LeaseId(kv.lease)) },
        }
    }
}

#[derive(Debug, Serialize)]
struct ValueResponse {
    #[serde(flatten)]
    key: Key,
    #[serde(flatten)]
    version: Version,
    #[serde(flatten)]
    readable: Readable,
}

pub(crate) async fn read(store: &Store, request: ValueRequest) -> Result<KeyValue> {
    let key = request.key.0;
    let revision = request.revision.unwrap_or(0);
    let kv = match store.client.get(key.clone()).revision(revision).await {
        Err(error) if error.is(EtcdError::Compacted) => {
            Some(find_survivor(store, &key, revision).await?.ok_or(error)?)
        }
        response => response?.kvs.pop(),
    };
    kv.ok_or_else(|| match request.revision {
        Some(revision) if revision > 0 => {
            Code::NotFound.with_message(format!("The key did not exist at revision {revision}."))
        }
        _ => Code::NotFound.with_message("The key does not exist."),
    })
}

/// Finds the version that the key had at a compacted revision. A compaction keeps it if it is still
/// the current one, so this bisects between the compaction and the key's next change.
async fn find_survivor(store: &Store, key: &Bytes, revision: i64) -> Result<Option<KeyValue>> {
    let mut compacted = revision;
    let mut probe = store.header(key).await?.revision;
    let mut changed = probe + 1;
    while compacted < probe {
        match store.client.get(key.clone()).revision(probe).await {
            Err(error) if error.is(EtcdError::Compacted) => compacted = probe,
            response => match response?.kvs.pop() {
                Some(kv) if kv.mod_revision <= revision => return Ok(Some(kv)),
                _ => changed = probe,
            },
        }
        probe = compacted.midpoint(changed);
    }
    Ok(None)
}

pub(crate) async fn value(store: &Store, request: ValueRequest) -> Result<Value> {
    let view = request.view;
    let kv = read(store, request).await?;
    let version = Version::from(&kv);
    let readable = Readable::new(&kv.key, &kv.value, view);
    Ok(json!(ValueResponse { key: Key(kv.key), version, readable }))
}

/// Renders a value that is not written yet, as [`value`] would.
pub(crate) fn render(request: &RenderRequest) -> Value {
    json!(Readable::new(&request.key.0, &request.value.0, request.view))
}
