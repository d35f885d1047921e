//! Reads the keys of a prefix in pages of bounded size.
//!
//! etcd's API limits a page only by its number of keys. So that number follows the size of the
//! values, and a page that turns out too large is dropped and read again with fewer keys. Pages are
//! read with `RangeStream` where there is one, since the member then never builds such a page.
//!
//! A member counts all keys up to the end of a range, whatever its limit. So while many keys are
//! left, a range ends with the prefix that the keys of the last full page share. Whenever a range
//! runs out, that prefix gets shorter. A bad guess costs time, but never loses a key.

use bytes::Bytes;
use prost::Message;

use super::Syncer;
use crate::Code;
use crate::call::Progress;
use crate::client::Client;
use crate::error::{Error, Result};
use crate::op::{Get, GetResponse, prefix_end};

/// The target size of a page.
const PAGE_BYTES: usize = 2 << 20;
/// A larger page is dropped, unless it has a single key.
const PAGE_BYTES_MAX: usize = 4 << 20;
/// The most keys in a page (as in clientv3).
const PAGE_KEYS_MAX: usize = 1000;
const FIRST_PAGE_KEYS: usize = 16;
/// Counting this many keys costs less than the further requests that near ends take.
const COUNTED_KEYS_MAX: i64 = 20_000;

/// The position of the next page, and what is known about its size.
#[derive(Clone, Debug)]
pub(super) struct Pager {
    syncer: Syncer,
    start: Bytes,
    limit: usize,
    /// The number of keys from `start` on; `None` before the first page.
    remaining_keys: Option<i64>,
    /// The next range covers the keys that share this many bytes with `start`.
    shared_len: usize,
    /// The number of ranges that have run out since the last full page.
    exhausted_ranges: usize,
    has_range_stream: bool,
}

impl Pager {
    pub(super) fn new(syncer: Syncer) -> Self {
        Self {
            // No key is empty.
            start: if syncer.prefix.is_empty() { vec![0].into() } else { syncer.prefix.clone() },
            syncer,
            limit: FIRST_PAGE_KEYS,
            remaining_keys: None,
            shared_len: 0,
            exhausted_ranges: 0,
            has_range_stream: true,
        }
    }

    /// Returns the next page, and the position after it. The page's `count` and `more` refer to the
    /// whole rest of the prefix.
    pub(super) async fn read(mut self) -> Result<(GetResponse, Self)> {
        let last_end = prefix_end(&self.syncer.prefix);
        loop {
            let is_near = self.remaining_keys.is_some_and(|keys| keys > COUNTED_KEYS_MAX)
                && self.shared_len > self.syncer.prefix.len();
            let end =
                if is_near { prefix_end(&self.start[..self.shared_len]) } else { last_end.clone() };
            let Some(mut page) = self.read_until(&end).await? else {
                self.limit = self.limit.div_ceil(8);
                continue;
            };
            page.count = self.remaining_keys.unwrap_or(page.count);
            self.remaining_keys = Some(page.count.saturating_sub_unsigned(page.kvs.len() as u64));
            if page.more
                && let (Some(first), Some(last)) = (page.kvs.first(), page.kvs.last())
            {
                let first = if page.kvs.len() > 1 { &first.key } else { &self.start };
                self.shared_len = first.iter().zip(&last.key).take_while(|(a, b)| a == b).count();
                self.exhausted_ranges = 0;
                self.start = [&last.key[..], &[0]].concat().into();
                let keys = PAGE_BYTES.saturating_mul(page.kvs.len()) / page.encoded_len();
                self.limit = keys.min(self.limit * 8).clamp(1, PAGE_KEYS_MAX);
            } else if end == last_end {
                page.more = false;
            } else {
                // The steps grow, since the keys may share hundreds of bytes.
                self.exhausted_ranges += 1;
                let step = 1 + self.exhausted_ranges.pow(2) / 16;
                self.shared_len = end.len().saturating_sub(step);
                self.start = end;
                page.more = true;
            }
            if !page.kvs.is_empty() || !page.more {
                return Ok((page, self));
            }
        }
    }

    /// Reads the next keys before `end`; `None` if the page is too large.
    async fn read_until(&mut self, end: &Bytes) -> Result<Option<GetResponse>> {
        let client = &self.syncer.client;
        if self.limit == 1 {
            return self.get(client, end).await.map(Some);
        }
        let client = client.with_receive_bytes_max(PAGE_BYTES_MAX);
        if self.has_range_stream {
            let progress = Progress::default();
            let stream = Box::pin(read_stream(self.get(&client, end)));
            match client.caller().run_with_timeout(client.options(), &progress, stream).await {
                Err(error) if error.is_too_large() => return Ok(None),
                Err(error) if error.code() == Code::Unimplemented => self.has_range_stream = false,
                result @ (Ok(_) | Err(Error::DeadlineExceeded { .. })) => return result,
                // `Range` fails over to another member, or fails with the same error.
                Err(_) => {}
            }
        }
        match self.get(&client, end).await {
            Err(error) if error.is_too_large() => Ok(None),
            result => result.map(Some),
        }
    }

    fn get(&self, client: &Client, end: &Bytes) -> Get<Client> {
        let limit = i64::try_from(self.limit).unwrap_or(i64::MAX);
        self.syncer.get(client, self.start.clone()).range(end.clone()).limit(limit)
    }
}

/// Merges the chunks of a stream into a page; `None` if it is too large.
async fn read_stream(get: Get<Client>) -> Result<Option<GetResponse>> {
    let mut stream = get.stream().await?;
    let mut page = GetResponse::default();
    let mut bytes = 0;
    while let Some(chunk) = stream.next().await? {
        bytes += chunk.encoded_len();
        if bytes > PAGE_BYTES_MAX {
            return Ok(None);
        }
        let mut kvs = page.kvs;
        kvs.extend(chunk.kvs);
        page = GetResponse { kvs, ..chunk };
    }
    // Only the last chunk has a header, and says whether more keys follow.
    if page.header.is_none() {
        return Err(Error::Unexpected("a range stream without its last chunk"));
    }
    Ok(Some(page))
}
