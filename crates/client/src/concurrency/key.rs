//! The keys of sessions: their names, and how to wait until they are deleted.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use api::etcdserverpb::response_op::Response;
use api::mvccpb::event::EventType;
use bytes::Bytes;

use crate::client::Client;
use crate::error::{Error, Result};
use crate::op::TxnResponse;
use crate::watch::{KeyValue, Watch, Watcher};

/// The backoff before a request is retried after a transient failure.
pub(super) const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// The longest backoff of [`retry_always`].
const RETRY_BACKOFF_MAX: Duration = Duration::from_secs(2);

/// A key that a session has created.
#[derive(Debug)]
pub(super) struct CreatedKey {
    pub(super) key: Bytes,
    pub(super) create_revision: i64,
}

/// The name of a lease in keys: its ID in hexadecimal, as Go prints it.
pub(super) fn lease_name(id: i64) -> String {
    if id < 0 { format!("-{:x}", id.unsigned_abs()) } else { format!("{id:x}") }
}

/// The full name of a key, including the prefix of the namespace.
pub(super) fn full_key(client: &Client, key: &[u8]) -> Bytes {
    [&client.prefix(), key].concat().into()
}

/// Returns the first key that the operation at this index of a transaction has read.
pub(super) fn first_kv(response: &TxnResponse, index: usize) -> Option<&KeyValue> {
    match response.responses.get(index)?.response.as_ref()? {
        Response::ResponseRange(range) => range.kvs.first(),
        _ => None,
    }
}

/// Whether an error only means that the cluster was unavailable for a moment.
pub(super) fn is_temporary(client: &Client, error: &Error) -> bool {
    // A handle that requires a leader reports a missing leader to its owner instead of trying
    // again.
    let should_report = client.options().require_leader && error.is(api::Error::NoLeader);
    let is_timeout = matches!(error, Error::DeadlineExceeded { .. });
    (error.is_transient() || is_timeout) && !should_report
}

/// Retries a call until it succeeds or fails permanently. Transient failures of connections and
/// members don't end it, so the caller must do so when its session has ended.
pub(super) async fn retry_transient<T, F>(
    client: &Client,
    send_request: impl Fn() -> F,
) -> Result<T>
where
    F: IntoFuture<Output = Result<T>>,
{
    loop {
        match send_request().await {
            Err(error) if is_temporary(client, &error) => tokio::time::sleep(RETRY_BACKOFF).await,
            result => return result,
        }
    }
}

/// Retries a call until it succeeds, for work that no caller could take up again. An operator can
/// remove the cause of any error, such as an alarm or a missing permission.
pub(super) async fn retry_always<T, F>(send_request: impl Fn() -> F) -> T
where
    F: Future<Output = Result<T>>,
{
    let mut backoff = RETRY_BACKOFF;
    loop {
        if let Ok(response) = send_request().await {
            return response;
        }
        tokio::time::sleep(backoff).await;
        backoff = (2 * backoff).min(RETRY_BACKOFF_MAX);
    }
}

/// Waits for an event of this kind on a key that `matches` selects, and returns the key. Returns
/// `None` if the history that may contain the event was compacted. The caller must then read the
/// keys again.
pub(super) async fn wait_event(
    watch: Watch,
    kind: EventType,
    matches: impl Fn(&KeyValue) -> bool,
) -> Result<Option<KeyValue>> {
    let mut watcher: Watcher = match watch.await {
        Err(Error::Compacted { .. }) => return Ok(None),
        watcher => watcher?,
    };
    while let Some(response) = watcher.next().await {
        let response = match response {
            Err(Error::Compacted { .. }) => return Ok(None),
            response => response?,
        };
        let events = response.events.into_iter().filter(|event| event.r#type() == kind);
        if let Some(kv) = events.filter_map(|event| event.kv).find(&matches) {
            return Ok(Some(kv));
        }
    }
    Err(Error::Unexpected("lost watcher waiting for an event"))
}

/// Waits until this key, which existed at `revision`, is deleted. Returns false if it stops before
/// it has seen that. The caller must then read the key again.
pub(super) async fn wait_delete(client: &Client, key: Bytes, revision: i64) -> Result<bool> {
    let watch = client.watch(key).start_revision(revision.saturating_add(1));
    match wait_event(watch, EventType::Delete, |_| true).await {
        Err(error) if is_temporary(client, &error) => {
            tokio::time::sleep(RETRY_BACKOFF).await;
            Ok(false)
        }
        result => result.map(|deleted| deleted.is_some()),
    }
}

/// Returns a key below the prefix that is named after the current time, in nanoseconds. Each call
/// in this process returns another one.
pub(super) fn unique_key(prefix: &str) -> Bytes {
    static LAST: AtomicU64 = AtomicU64::new(0);
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let now = u64::try_from(now.as_nanos()).unwrap_or(u64::MAX);
    let later = |last: u64| Some(now.max(last.saturating_add(1)));
    let last = LAST.try_update(Ordering::Relaxed, Ordering::Relaxed, later);
    let (Ok(last) | Err(last)) = last;
    format!("{prefix}/{}", now.max(last.saturating_add(1))).into()
}

#[cfg(test)]
mod tests;
