//! Finds keys that a request creates long after it has failed.
//!
//! A request without a response may still be on its way. If it creates the key of a lock after
//! the session has released that lock, the key blocks other clients. No condition can prevent that,
//! because a deleted key leaves nothing to compare with. So the key is watched.

use std::convert::Infallible;
use std::time::Duration;

use api::mvccpb::event::EventType;
use bytes::Bytes;

use super::key::retry_always;
use crate::client::Client;
use crate::error::{Error, Result};
use crate::watch::KeyValue;

/// How long a request may be on its way. Linux retransmits for about 15 minutes.
const REQUEST_LIFETIME: Duration = Duration::from_secs(20 * 60);

/// Reports the key if it exists, and whenever it is created, until a request that was sent before
/// can no longer arrive.
pub(super) async fn watch_creations(client: &Client, key: &Bytes, report: impl Fn(&KeyValue)) {
    let client = client.without_timeout();
    let watching = retry_always(|| follow(&client, key, &report));
    let Err(_elapsed) = tokio::time::timeout(REQUEST_LIFETIME, watching).await;
}

async fn follow(client: &Client, key: &Bytes, report: &impl Fn(&KeyValue)) -> Result<Infallible> {
    let response = client.get(key.clone()).await?;
    response.kvs.iter().for_each(report);
    let next_revision = response.header().revision.saturating_add(1);
    let mut watcher = client.watch(key.clone()).start_revision(next_revision).await?;
    while let Some(response) = watcher.next().await {
        let events = response?.events;
        let puts = events.iter().filter(|event| event.r#type() == EventType::Put);
        puts.map(|event| event.kv()).filter(|kv| kv.version == 1).for_each(report);
    }
    Err(Error::Unexpected("a watch has ended without an error"))
}
