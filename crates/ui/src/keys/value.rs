//! Reads one version of a key.

use client::KeyValue;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::error::{Code, Result};
use crate::readable::{self, Readable};
use crate::store::Store;
use crate::wire::{Base64, Id, Key};

#[derive(Debug, Deserialize)]
pub(crate) struct ValueRequest {
    pub(super) key: Base64,
    pub(super) revision: Option<i64>,
    /// Whether a secret is shown too.
    #[serde(default)]
    pub(super) reveal: bool,
}

/// What is known about a version of a key, without its value.
#[derive(Debug, Serialize)]
pub(super) struct Version {
    mod_revision: i64,
    create_revision: i64,
    version: i64,
    size: usize,
    lease: Option<Id>,
}

impl From<&KeyValue> for Version {
    fn from(kv: &KeyValue) -> Self {
        Self {
            mod_revision: kv.mod_revision,
            create_revision: kv.create_revision,
            version: kv.version,
            size: kv.value.len(),
            lease: if kv.lease == 0 { None } else { Some(Id(kv.lease.cast_unsigned())) },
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
    let get = store.client.get(request.key.0).revision(request.revision.unwrap_or(0));
    get.await?.kvs.pop().ok_or_else(|| match request.revision {
        Some(revision) if revision > 0 => {
            Code::NotFound.with_message(format!("The key did not exist at revision {revision}."))
        }
        _ => Code::NotFound.with_message("The key does not exist."),
    })
}

pub(crate) async fn value(store: &Store, request: ValueRequest) -> Result<Value> {
    let reveal = request.reveal;
    let kv = read(store, request).await?;
    let version = Version::from(&kv);
    let mut readable = readable::render(&kv.value);
    if !reveal {
        readable.hide_if_secret(&kv.key, &kv.value);
    }
    Ok(json!(ValueResponse { key: Key(kv.key), version, readable }))
}
