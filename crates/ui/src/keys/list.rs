//! Lists one level of the tree, or the keys that a search finds, a page at a time.

use std::time::{Duration, Instant};

use bytes::Bytes;
use client::{KeyValue, prefix_end};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::pattern::Pattern;
use crate::error::{Code, Result};
use crate::store::{Fields, KeySpan, Scan, Store};
use crate::wire::{Base64, Key, display};

const LIMIT: usize = 200;
const LIMIT_MAX: usize = 1000;
/// A page ends this long after its first keys have arrived.
const BUDGET: Duration = Duration::from_millis(80);
/// The budget of a search within names or values. It reads every key, so it opens fewer streams
/// this way.
const SEARCH_BUDGET: Duration = Duration::from_millis(400);
/// After this many keys of one folder, the rest is skipped. Reading through smaller folders is
/// cheaper than a request.
const FOLDER_KEYS_READ: usize = 64;

/// Whether the keys below a slash are folded into a folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Depth {
    OneLevel,
    All,
}

#[derive(Debug, Deserialize)]
pub(crate) struct ListRequest {
    prefix: Base64,
    /// What a key must contain after the prefix, in this order.
    #[serde(default)]
    parts: Vec<Base64>,
    /// What its value must contain, in this order.
    #[serde(default)]
    value_parts: Vec<Base64>,
    cursor: Option<Base64>,
    limit: Option<usize>,
}

#[derive(Debug, Serialize)]
struct Entry {
    #[serde(flatten)]
    key: Key,
    name: String,
    folder: bool,
    mod_revision: Option<i64>,
    version: Option<i64>,
}

#[derive(Debug, Default, Serialize)]
struct Page {
    revision: i64,
    entries: Vec<Entry>,
    cursor: Option<Base64>,
    restricted: bool,
    keys_read: usize,
}

pub(crate) async fn list(store: &Store, request: ListRequest, depth: Depth) -> Result<Value> {
    let span = KeySpan::of_prefix(&request.prefix.0);
    let page = match read_page(store, vec![span.clone()], &request, depth).await {
        Err(error) if error.code == Code::Denied && store.user.is_some() => {
            let spans = store.readable_spans(&span).await?;
            Page { restricted: true, ..read_page(store, spans, &request, depth).await? }
        }
        Err(error) if error.code == Code::Denied => {
            let hint = " Search for a prefix that you may read.";
            return Err(Code::Denied.with_message(error.message + hint));
        }
        page => page?,
    };
    Ok(json!(page))
}

async fn read_page(
    store: &Store,
    spans: Vec<KeySpan>,
    request: &ListRequest,
    depth: Depth,
) -> Result<Page> {
    let prefix = &request.prefix.0;
    let limit = request.limit.unwrap_or(LIMIT).clamp(1, LIMIT_MAX);
    let name_pattern = Pattern::new(&request.parts)?;
    let value_pattern = Pattern::new(&request.value_parts)?;
    let Some(first) = spans.first() else { return Ok(Page::default()) };
    // The revision is read first, so that a watch from it misses no change to this page of results.
    let mut page = Page { revision: store.header(&first.start).await?.revision, ..Page::default() };
    let remaining =
        KeySpan::of_range(request.cursor.clone().unwrap_or_default().0, prefix_end(b""));
    let spans = spans.iter().filter_map(|span| span.intersection(&remaining)).collect();
    let fields = if value_pattern.is_empty() { Fields::KeysOnly } else { Fields::All };
    let mut scan = Scan::new(store, spans, fields, 0);
    let budget =
        if name_pattern.is_empty() && value_pattern.is_empty() { BUDGET } else { SEARCH_BUDGET };
    let mut started_at = None;
    // The folder of the last entry, and how many of its keys were read.
    let mut folder = None::<Bytes>;
    let mut folder_keys = 0;
    while let Some(keys) = scan.next().await? {
        for kv in keys {
            page.keys_read += 1;
            if !name_pattern.matches(kv.key.get(prefix.len()..).unwrap_or_default())
                || !value_pattern.matches(&kv.value)
            {
                continue;
            }
            if folder.as_ref().is_some_and(|folder| kv.key.starts_with(folder)) {
                folder_keys += 1;
                continue;
            }
            let entry = entry(&kv, prefix.len(), depth);
            if page.entries.len() == limit {
                return Ok(Page { cursor: Some(Base64(entry.key.0)), ..page });
            }
            folder = if entry.folder { Some(entry.key.0.clone()) } else { None };
            folder_keys = 1;
            page.entries.push(entry);
        }
        let is_over_budget = started_at.get_or_insert_with(Instant::now).elapsed() > budget;
        if (is_over_budget || folder_keys >= FOLDER_KEYS_READ)
            && let Some(folder) = folder.take()
        {
            scan.skip_to(prefix_end(&folder));
        }
        if is_over_budget {
            break;
        }
    }
    Ok(Page { cursor: scan.position().cloned().map(Base64), ..page })
}

fn entry(kv: &KeyValue, prefix_len: usize, depth: Depth) -> Entry {
    let name = kv.key.get(prefix_len..).unwrap_or_default();
    let slash =
        if depth == Depth::OneLevel { name.iter().position(|byte| *byte == b'/') } else { None };
    let name = slash.map_or(name, |slash| &name[..=slash]);
    Entry {
        // The copy frees the response, of which a search may keep only this key.
        key: Key(Bytes::copy_from_slice(&kv.key[..kv.key.len().min(prefix_len + name.len())])),
        name: display(name),
        folder: slash.is_some(),
        mod_revision: if slash.is_some() { None } else { Some(kv.mod_revision) },
        version: if slash.is_some() { None } else { Some(kv.version) },
    }
}

#[derive(Debug, Deserialize)]
pub(crate) struct CountRequest {
    prefix: Base64,
}

pub(crate) async fn count(store: &Store, request: CountRequest) -> Result<Value> {
    let response = store.count(&KeySpan::of_prefix(&request.prefix.0), 0).await?;
    Ok(json!({ "revision": response.header.unwrap_or_default().revision, "keys": response.count }))
}

#[cfg(test)]
mod tests;
