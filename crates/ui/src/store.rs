//! Reading the cluster's keys: the client, the ranges that its user may read, and scans over them.

mod end_estimator;
mod replay;
mod scan;
mod span;

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use client::auth::PermissionType;
use client::{Client, GetResponse, ResponseHeader};
use futures_util::future::{select_ok, try_join_all};
use parking_lot::Mutex;

use crate::error::{Code, Result};
pub(crate) use replay::Changes;
pub(crate) use scan::{Fields, Scan};
pub(crate) use span::KeySpan;

/// Scans cancel their streams, and a member closes a connection that cancels more than 512 a second
/// after a burst of 4,096. So streams are opened at most this often, after a burst of
/// [`STREAM_BURST`] worth of them.
const STREAM_INTERVAL: Duration = Duration::from_micros(2500);
const STREAM_BURST: Duration = Duration::from_secs(8);

/// The cluster, as the web UI's user sees it.
pub(crate) struct Store {
    pub(crate) client: Client,
    pub(crate) timeout: Duration,
    pub(crate) user: Option<String>,
    /// False once a server has said that it does not implement `RangeStream`.
    has_range_stream: AtomicBool,
    /// The rate limiter's state, which is the theoretical arrival time of the generic cell rate
    /// algorithm (GCRA): the time up to which the streams opened so far have consumed the rate.
    next_stream_at: Mutex<Instant>,
}

impl Store {
    pub(crate) fn new(client: &Client, timeout: Duration, user: Option<String>) -> Self {
        Self {
            client: client.with_timeout(timeout),
            timeout,
            user,
            has_range_stream: AtomicBool::new(true),
            next_stream_at: Mutex::new(Instant::now()),
        }
    }

    /// The cluster's ID and current revision, by a read of a key that the user may read.
    pub(crate) async fn header(&self, key: &[u8]) -> Result<ResponseHeader> {
        Ok(self.client.get(key).count_only().await?.header.unwrap_or_default())
    }

    /// Counts the keys of a span at a revision, or now if that is 0. The member visits each of
    /// them.
    pub(crate) async fn count(&self, span: &KeySpan, revision: i64) -> Result<GetResponse> {
        let get = self.client.get(span.start.clone()).range(span.range_end());
        Ok(get.revision(revision).count_only().await?)
    }

    /// The parts of `span` that the user has permission to read, in order. Fails if there are none.
    pub(crate) async fn readable_spans(&self, span: &KeySpan) -> Result<Vec<KeySpan>> {
        let Some(user) = &self.user else {
            return Err(Code::Denied.with_message(
                "The cluster denies these keys. Search for a prefix that you may read, or start etcdctl ui with --user.",
            ));
        };
        let names = self.client.user_get(user).await?.roles;
        let roles = try_join_all(names.iter().map(|name| self.client.role_get(name))).await?;
        let permissions = roles.into_iter().flat_map(|role| role.perm);
        let spans = permissions
            .filter(|permission| permission.perm_type() != PermissionType::Write)
            .filter_map(|permission| {
                KeySpan::of_range(permission.key, permission.range_end).intersection(span)
            });
        let spans = KeySpan::merge(spans.collect());
        if spans.is_empty() {
            return Err(
                Code::Denied.with_message("No role of this user allows reading these keys.")
            );
        }
        Ok(spans)
    }

    /// Queries all endpoints, and returns the first success.
    pub(crate) async fn first_success<T, E, F>(&self, query: impl Fn(String) -> F) -> Option<T>
    where
        F: Future<Output = Result<T, E>>,
    {
        let calls: Vec<_> = self.client.endpoints().into_iter().map(query).map(Box::pin).collect();
        if calls.is_empty() {
            return None;
        }
        Some(select_ok(calls).await.ok()?.0)
    }

    /// Whether a scan may open a stream now; if so, the stream is counted.
    fn try_acquire_stream(&self) -> bool {
        let now = Instant::now();
        let mut next_at = self.next_stream_at.lock();
        let is_allowed =
            self.has_range_stream.load(Ordering::Relaxed) && *next_at < now + STREAM_BURST;
        if is_allowed {
            *next_at = now.max(*next_at) + STREAM_INTERVAL;
        }
        is_allowed
    }

    /// Makes all scans use `Range`.
    pub(crate) fn disable_range_stream(&self) {
        self.has_range_stream.store(false, Ordering::Relaxed);
    }
}
