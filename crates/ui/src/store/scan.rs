//! Reads keys in order, at a cost that depends on the keys read rather than on those that follow.
//!
//! `Range` visits every key up to the range's end to count them, whatever its limit. So does
//! `RangeStream` with a limit. Without one it counts nothing, and sends chunks that start at ten
//! keys and double. So a scan opens a stream without a limit, and cancels it when it has enough or
//! skips ahead.
//!
//! A member keeps sending until the cancellation reaches it, which costs it thousands of keys. So
//! after a skip, a scan first tries `Range` with a near end: the next key probably differs from the
//! position at the byte at which the last skips differed. Each range that runs out moves the end
//! further away. Where there is no `RangeStream`, that goes on until the real end is reached.

use std::collections::VecDeque;

use bytes::Bytes;
use client::{Client, Code as GrpcCode, Get, KeyValue, RangeStream};

use super::end_estimator::EndEstimator;
use super::{KeySpan, Store};
use crate::error::{Error, Result};

/// The ranges with a near end that are tried after a skip, before a stream is opened.
const NARROW_ATTEMPTS: u8 = 3;
/// The limit of a `Range` after a skip.
const LIMIT_AFTER_SKIP: i64 = 64;
/// The limit of the first `Range` that reads values.
const INITIAL_LIMIT_WITH_VALUES: i64 = 16;
/// The limit of the first `Range` that reads only keys. It covers a page, since this range has the
/// farthest end.
const INITIAL_LIMIT_KEYS_ONLY: i64 = 256;
const LIMIT_MAX: i64 = 4096;
/// The limit doubles while responses are smaller than this, and halves otherwise.
const RESPONSE_BYTES: usize = 1 << 20;
/// A larger response or chunk is not received, and is read again with fewer keys. etcd limits both
/// only by their number of keys.
const RESPONSE_BYTES_MAX: usize = 4 << 20;

/// What a scan reads of each key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fields {
    /// Neither the value nor the lease.
    KeysOnly,
    All,
}

/// A position in a list of spans.
pub(crate) struct Scan<'a> {
    store: &'a Store,
    /// What is left to read.
    spans: VecDeque<KeySpan>,
    fields: Fields,
    /// 0 reads each chunk at the newest revision.
    revision: i64,
    stream: Option<RangeStream>,
    limit: i64,
    narrow_attempts_left: u8,
    end_estimator: EndEstimator,
}

impl<'a> Scan<'a> {
    pub(crate) fn new(
        store: &'a Store,
        spans: Vec<KeySpan>,
        fields: Fields,
        revision: i64,
    ) -> Self {
        let limit = if fields == Fields::KeysOnly {
            INITIAL_LIMIT_KEYS_ONLY
        } else {
            INITIAL_LIMIT_WITH_VALUES
        };
        let spans = spans.into();
        let end_estimator = EndEstimator::default();
        Self {
            store,
            spans,
            fields,
            revision,
            stream: None,
            limit,
            narrow_attempts_left: 0,
            end_estimator,
        }
    }

    /// The smallest key that is still to be read; `None` at the end.
    pub(crate) fn position(&self) -> Option<&Bytes> {
        self.spans.front().map(|span| &span.start)
    }

    /// Leaves out the keys before `key`.
    pub(crate) fn skip_to(&mut self, key: Bytes) {
        self.cancel_stream();
        self.advance(&key);
        self.end_estimator.record_skip(key);
        self.limit = LIMIT_AFTER_SKIP;
        self.narrow_attempts_left = NARROW_ATTEMPTS;
    }

    /// Cancels the stream, so that the member holds nothing while the caller does slow work.
    pub(crate) fn cancel_stream(&mut self) {
        self.stream = None;
    }

    /// Returns the next keys, possibly none; `None` at the end.
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<KeyValue>>> {
        let Some(span) = self.spans.front().cloned() else { return Ok(None) };
        let narrowed = self.end_estimator.narrow(&span);
        let use_narrowed = self.narrow_attempts_left > 0 && narrowed != span;
        // The first chunk of etcd's stream has ten keys, however large they are.
        let use_range = use_narrowed || self.limit < INITIAL_LIMIT_WITH_VALUES;
        if self.stream.is_some() || (!use_range && self.store.try_acquire_stream()) {
            self.narrow_attempts_left = 0;
            let timeout = self.store.timeout;
            match tokio::time::timeout(timeout, Box::pin(self.read_stream(&span))).await {
                Ok(Ok(keys)) => return Ok(Some(keys)),
                Ok(Err(error @ client::Error::DeadlineExceeded { .. })) => return Err(error.into()),
                Ok(Err(error)) if error.code() == GrpcCode::Unimplemented => {
                    self.store.disable_range_stream();
                }
                Ok(Err(error)) if error.is_too_large() => self.limit = 1,
                // `Range` fails over to another member, or fails with the same error.
                Ok(Err(_)) => {}
                Err(_) => return Err(Error::timed_out()),
            }
        }
        self.read_range(narrowed).await.map(Some)
    }

    async fn read_stream(&mut self, span: &KeySpan) -> client::Result<Vec<KeyValue>> {
        let mut stream = match self.stream.take() {
            Some(stream) => stream,
            None => self.get(span).stream().await?,
        };
        let chunk = stream.next().await?.unwrap_or_default();
        match chunk.kvs.last() {
            // Only the last chunk has a header.
            Some(last) if chunk.header.is_none() => {
                let next = KeySpan::after(&last.key);
                self.stream = if span.ends_after(&next) { Some(stream) } else { None };
                self.advance(&next);
            }
            _ => {
                stream.next().await?;
                self.spans.pop_front();
            }
        }
        Ok(chunk.kvs)
    }

    async fn read_range(&mut self, narrowed: KeySpan) -> Result<Vec<KeyValue>> {
        let response = loop {
            match self.get(&narrowed).limit(self.limit).await {
                Err(error) if error.is_too_large() && self.limit > 1 => {
                    self.limit = (self.limit / 16).max(1);
                }
                result => break result?,
            }
        };
        let resume_after = if response.more { response.kvs.last() } else { None };
        match (resume_after, &narrowed.end) {
            (Some(last), _) => {
                self.advance(&KeySpan::after(&last.key));
                let bytes: usize =
                    response.kvs.iter().map(|kv| kv.key.len() + kv.value.len()).sum();
                let limit = if bytes < RESPONSE_BYTES { self.limit * 2 } else { self.limit / 2 };
                self.limit = limit.clamp(1, LIMIT_MAX);
            }
            (None, Some(end)) => self.advance(end),
            (None, None) => self.spans.clear(),
        }
        self.narrow_attempts_left =
            if response.more { 0 } else { self.narrow_attempts_left.saturating_sub(1) };
        let first = response.kvs.first().map_or(narrowed.start, |first| first.key.clone());
        self.end_estimator.record_range(first, if response.more { None } else { narrowed.end });
        Ok(response.kvs)
    }

    fn get(&self, span: &KeySpan) -> Get<Client> {
        let bytes_max = if self.limit > 1 { RESPONSE_BYTES_MAX } else { usize::MAX };
        let client = self.store.client.with_receive_bytes_max(bytes_max);
        let get = client.get(span.start.clone()).range(span.range_end());
        let get = get.revision(self.revision);
        if self.fields == Fields::KeysOnly { get.keys_only() } else { get }
    }

    fn advance(&mut self, to: &Bytes) {
        while self.spans.front().is_some_and(|span| !span.ends_after(to)) {
            self.spans.pop_front();
        }
        if let Some(span) = self.spans.front_mut().filter(|span| span.start < to) {
            span.start = to.clone();
        }
    }
}
