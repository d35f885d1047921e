//! The earlier versions and the deletions of a key. Each version is read at the revision before the
//! next change. Where the key does not exist, a replay finds the deletion before that.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use bytes::Bytes;
use client::EtcdError;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::value::Version;
use crate::error::Result;
use crate::store::{Changes, KeySpan, Store};
use crate::wire::Base64;

const DEFAULT_LIMIT: usize = 20;
const LIMIT_MAX: usize = 200;
/// A page ends after this time, which matters for large values; but not before it has two entries.
const TIME_BUDGET: Duration = Duration::from_millis(100);

#[derive(Debug, Deserialize)]
pub(crate) struct HistoryRequest {
    key: Base64,
    revision: Option<i64>,
    /// The revision up to which the web UI has the history already.
    after: Option<i64>,
    limit: Option<usize>,
}

/// Why there are no older entries.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
enum End {
    /// The history is complete.
    Created,
    Compacted,
    /// The request's `after` is reached.
    Known,
}

#[derive(Debug, Serialize)]
#[serde(untagged)]
enum Entry {
    Version(Version),
    Deletion { deleted: bool, mod_revision: i64 },
}

#[derive(Debug, Default, Serialize)]
struct Page {
    revision: i64,
    entries: Vec<Entry>,
    next: Option<i64>,
    end: Option<End>,
}

/// The last deletions of a key.
struct Deletions {
    /// The oldest first.
    revisions: VecDeque<i64>,
    /// Why there are none before them, if there are fewer than were requested.
    end: End,
}

pub(crate) async fn history(store: &Store, request: HistoryRequest) -> Result<Value> {
    let key = &request.key.0;
    let limit = request.limit.unwrap_or(DEFAULT_LIMIT).clamp(1, LIMIT_MAX);
    let after = request.after.unwrap_or(0).max(0);
    let mut revision = match request.revision {
        Some(revision) if revision > 0 => revision,
        _ => store.header(key).await?.revision,
    };
    let mut page = Page { revision, ..Page::default() };
    let mut deletions = None;
    let mut started_at = Instant::now();
    page.end = loop {
        if revision <= after {
            break Some(End::Known);
        }
        let kv_at_revision = match store.client.get(key.clone()).revision(revision).await {
            Err(error) if error.is(EtcdError::Compacted) => break Some(End::Compacted),
            response => response?.kvs.pop(),
        };
        // A replay can take long, so it does not delay the versions that were found without it.
        if kv_at_revision.is_none() && page.entries.is_empty() {
            deletions = Some(find_deletions(store, key, after + 1..=revision, limit).await?);
            started_at = Instant::now();
        }
        let (changed_at, entry) = match (kv_at_revision, &mut deletions) {
            (Some(kv), _) if kv.mod_revision <= after => break Some(End::Known),
            (Some(kv), _) => (kv.mod_revision, Entry::Version(Version::from(&kv))),
            (None, Some(deletions)) => match deletions.revisions.pop_back() {
                Some(mod_revision) => {
                    (mod_revision, Entry::Deletion { deleted: true, mod_revision })
                }
                None => break Some(deletions.end),
            },
            (None, None) => break None,
        };
        let is_over_budget = page.entries.len() > 1 && started_at.elapsed() > TIME_BUDGET;
        if page.entries.len() == limit || is_over_budget {
            break None;
        }
        page.entries.push(entry);
        revision = changed_at - 1;
    };
    page.next = if page.end.is_none() { Some(revision) } else { None };
    Ok(json!(page))
}

/// Finds enough deletions for a page of `limit` entries, and one more.
async fn find_deletions(
    store: &Store,
    key: &Bytes,
    revisions: RangeInclusive<i64>,
    limit: usize,
) -> Result<Deletions> {
    let start = *revisions.start();
    let mut found = VecDeque::new();
    let keep = |event: client::Event| {
        if found.len() > limit {
            found.pop_front();
        }
        found.push_back(event.kv().mod_revision);
        Ok(())
    };
    let first_read =
        store.replay(&KeySpan::of_key(key), revisions, Changes::Deletions, keep).await?;
    let end = match start {
        _ if first_read > start => End::Compacted,
        1 => End::Created,
        _ => End::Known,
    };
    Ok(Deletions { revisions: found, end })
}
