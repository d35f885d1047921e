//! Lists keys with pagination, as the Kubernetes API server does.

use client::{Client, KeyValue, prefix_end};

use crate::Result;

pub(crate) const PAGE_KEYS: i64 = 500;

/// Calls `visit` for each key with this prefix. Later pages name the revision of the first. The
/// keys must ascend, and each page must have the exact count of the keys that remain.
pub async fn in_pages(
    client: &Client,
    prefix: &str,
    visit: impl FnMut(&KeyValue) -> Result,
) -> Result {
    in_pages_of(PAGE_KEYS, client, prefix, visit).await
}

pub(crate) async fn in_pages_of(
    page_keys: i64,
    client: &Client,
    prefix: &str,
    mut visit: impl FnMut(&KeyValue) -> Result,
) -> Result {
    let end = prefix_end(prefix.as_bytes());
    let mut from = prefix.as_bytes().to_vec();
    let mut revision = 0;
    let mut remaining = 0;
    loop {
        let get = client.get(from.as_slice()).range(end.to_vec());
        let page = get.revision(revision).limit(page_keys).await?;
        if revision == 0 {
            revision = page.header.unwrap_or_default().revision;
            remaining = page.count;
        }
        let keys = page.kvs.len() as i64;
        let expected = (remaining.min(page_keys), remaining, remaining > page_keys);
        let actual = (keys, page.count, page.more);
        if actual != expected {
            let what = "(keys, count, more)";
            return Err(
                format!("a page of {prefix} has {what} {actual:?}, not {expected:?}").into()
            );
        }
        for kv in &page.kvs {
            if *kv.key < *from {
                return Err(format!("{:?} is out of order", kv.key).into());
            }
            visit(kv)?;
            from.clear();
            from.extend_from_slice(&kv.key);
            from.push(0);
        }
        if !page.more {
            return Ok(());
        }
        remaining -= keys;
    }
}
