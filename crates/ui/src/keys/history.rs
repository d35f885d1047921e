//! The earlier versions of a key. Each is read at the revision before the next one was written.

use std::time::{Duration, Instant};

use client::EtcdError;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::value::Version;
use crate::error::Result;
use crate::store::Store;
use crate::wire::Base64;

const DEFAULT_LIMIT: usize = 20;
const LIMIT_MAX: usize = 200;
/// A page ends after this time, which matters for large values; but not before it has two versions
/// to compare.
const TIME_BUDGET: Duration = Duration::from_millis(100);
/// The search for a deleted key tries each of this many revisions, and then goes back in growing
/// steps.
const RECENT_REVISIONS: i64 = 8;

#[derive(Debug, Deserialize)]
pub(crate) struct HistoryRequest {
    key: Base64,
    revision: Option<i64>,
    limit: Option<usize>,
}

/// Why there are no older versions.
#[derive(Debug, Serialize)]
#[serde(rename_all = "lowercase")]
enum End {
    Created,
    Compacted,
    Unknown,
}

#[derive(Debug, Default, Serialize)]
struct Page {
    versions: Vec<Version>,
    deleted: Option<i64>,
    next: Option<i64>,
    end: Option<End>,
}

pub(crate) async fn history(store: &Store, request: HistoryRequest) -> Result<Value> {
    let key = &request.key.0[..];
    let limit = request.limit.unwrap_or(DEFAULT_LIMIT).clamp(1, LIMIT_MAX);
    let mut revision = match request.revision {
        Some(revision) if revision > 0 => revision,
        _ => store.header(key).await?.revision,
    };
    let mut page = Page::default();
    let started_at = Instant::now();
    page.end = loop {
        let kv_at_revision = match store.client.get(key).revision(revision).await {
            Err(error) if error.is(EtcdError::Compacted) => break Some(End::Compacted),
            response => response?.kvs.pop(),
        };
        let Some(kv) = kv_at_revision else {
            if page.deleted.is_some() || !page.versions.is_empty() {
                break Some(End::Unknown);
            }
            let Some(deleted) = find_deletion(store, key, revision).await? else {
                break Some(End::Unknown);
            };
            page.deleted = Some(deleted);
            revision = deleted - 1;
            continue;
        };
        page.versions.push(Version::from(&kv));
        revision = kv.mod_revision - 1;
        if kv.version <= 1 {
            break Some(End::Created);
        }
        let is_over_budget = page.versions.len() > 1 && started_at.elapsed() > TIME_BUDGET;
        if page.versions.len() == limit || is_over_budget {
            page.next = Some(revision);
            break None;
        }
    };
    Ok(json!(page))
}

/// Looks for a revision that deleted `key`, which does not exist at `absent_revision`.
///
/// Only a watch from the oldest revision would find it for certain, and that makes the member read
/// its whole history.
async fn find_deletion(store: &Store, key: &[u8], mut absent_revision: i64) -> Result<Option<i64>> {
    // No revision up to `lower_bound` can be read or has keys.
    let newest_revision = absent_revision;
    let mut lower_bound = 1;
    let mut present_revision = loop {
        let step = ((newest_revision - absent_revision - RECENT_REVISIONS) / 2)
            .min((absent_revision - lower_bound) / 2)
            .max(1);
        let revision = absent_revision - step;
        if revision <= lower_bound {
            return Ok(None);
        }
        match store.client.get(key).revision(revision).count_only().await {
            Err(error) if error.is(EtcdError::Compacted) => lower_bound = revision,
            Err(error) => return Err(error.into()),
            Ok(response) if response.count > 0 => break revision,
            Ok(_) => absent_revision = revision,
        }
    };
    while absent_revision - present_revision > 1 {
        let middle = present_revision.midpoint(absent_revision);
        let exists = store.client.get(key).revision(middle).count_only().await?.count > 0;
        if exists {
            present_revision = middle;
        } else {
            absent_revision = middle;
        }
    }
    Ok(Some(absent_revision))
}
