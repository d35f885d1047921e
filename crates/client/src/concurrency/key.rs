//! The keys of sessions: their names, and how to wait until they are deleted.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use api::mvccpb::event::EventType;
use bytes::Bytes;

use crate::SortTarget;
use crate::client::Client;
use crate::error::{Error, Result};
use crate::watch::{Event, Watch, Watcher};

/// The backoff before a request is retried after a transient failure.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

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

/// Whether an error only means that the cluster was unavailable for a moment.
fn is_temporary(client: &Client, error: &Error) -> bool {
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

/// Waits for an event of this kind, and returns it. Returns `None` if the history that may contain
/// the event was compacted. The caller must then read the keys again.
pub(super) async fn wait_event(watch: Watch, kind: EventType) -> Result<Option<Event>> {
    let mut watcher: Watcher = watch.await?;
    while let Some(response) = watcher.next().await {
        let response = match response {
            Err(Error::Compacted { .. }) => return Ok(None),
            response => response?,
        };
        let matching = response.events.into_iter().find(|event| event.r#type() == kind);
        if matching.is_some() {
            return Ok(matching);
        }
    }
    Err(Error::Unexpected("lost watcher waiting for an event"))
}

/// Waits until this key, which existed at `revision`, is deleted. May return earlier, so the caller
/// must read the key again.
pub(super) async fn wait_delete(client: &Client, key: Bytes, revision: i64) -> Result<()> {
    let watch = client.watch(key).start_revision(revision.saturating_add(1));
    match wait_event(watch, EventType::Delete).await {
        Err(error) if is_temporary(client, &error) => {
            tokio::time::sleep(RETRY_BACKOFF).await;
            Ok(())
        }
        result => result.map(drop),
    }
}

/// Waits until all keys with this prefix that were created up to a revision are deleted. It always
/// waits for the newest of them, so that a deletion wakes only one of many waiters, which avoids a
/// thundering herd.
pub(super) async fn wait_deletes(
    client: &Client,
    prefix: &str,
    create_revision: i64,
) -> Result<()> {
    loop {
        let newest =
            || client.get(prefix).last_by(SortTarget::Create).max_create_revision(create_revision);
        let response = retry_transient(client, newest).await?;
        let Some(kv) = response.kvs.first() else { return Ok(()) };
        wait_delete(client, kv.key.clone(), response.header().revision).await?;
    }
}

/// Returns a key below the prefix that is named after the current time, in nanoseconds. Each call
/// in this process returns another one.
pub(super) fn unique_key(prefix: &str) -> Bytes {
    static LAST: AtomicU64 = AtomicU64::new(0);
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let now = u64::try_from(now.as_nanos()).unwrap_or(u64::MAX);
    let later = |last: u64| Some(now.max(last.saturating_add(1)));
    let last = LAST.fetch_update(Ordering::Relaxed, Ordering::Relaxed, later);
    let (Ok(last) | Err(last)) = last;
    format!("{prefix}/{}", now.max(last.saturating_add(1))).into()
}

#[cfg(test)]
mod tests;
