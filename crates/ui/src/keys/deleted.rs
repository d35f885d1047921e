//! Searches the names of the keys that were deleted since the last compaction.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::Deserialize;
use serde_json::{Value, json};

use super::pattern::Pattern;
use crate::error::{Code, Result};
use crate::store::{Changes, KeySpan, Store};
use crate::wire::{Base64, Key};

const KEYS_MAX: usize = 200;

#[derive(Debug, Deserialize)]
pub(crate) struct DeletedRequest {
    prefix: Base64,
    /// What a key must contain after the prefix, in this order.
    #[serde(default)]
    parts: Vec<Base64>,
}

pub(crate) async fn deleted(store: &Store, request: DeletedRequest) -> Result<Value> {
    let pattern = Pattern::new(&request.parts)?;
    let prefix = request.prefix.0;
    let whole = KeySpan::of_prefix(&prefix);
    let spans = match store.count(&whole, 0).await {
        Err(error) if error.code == Code::Denied => store.readable_spans(&whole).await?,
        counted => counted.map(|_| vec![whole])?,
    };
    let mut found = BTreeSet::new();
    let mut is_cut = false;
    for span in &spans {
        let keep = |event: client::Event| {
            let key = &event.kv().key;
            if pattern.matches(key.get(prefix.len()..).unwrap_or_default()) {
                // The copy frees the response, whose buffer the key shares.
                found.insert(Bytes::copy_from_slice(key));
                is_cut |= found.len() > KEYS_MAX && found.pop_last().is_some();
            }
            Ok(())
        };
        let revision = store.header(&span.start).await?.revision;
        store.replay(span, 1..=revision, Changes::Deletions, keep).await?;
    }
    Ok(json!({ "keys": found.into_iter().map(Key).collect::<Vec<_>>(), "cut": is_cut }))
}
