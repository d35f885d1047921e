//! Streams key changes to the web UI, coalesced so that a busy cluster does not flood it.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use client::{Client, Event, EventType, Watcher};
use futures_util::future::try_join_all;
use futures_util::{StreamExt as _, stream};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::{MissedTickBehavior, interval, timeout};

use crate::cluster::OverviewReceiver;
use crate::error::{Code, Error, Result};
use crate::reply::Sink;
use crate::store::{KeySpan, Store};
use crate::wire::{Base64, Key};

const CHANGES_INTERVAL: Duration = Duration::from_millis(250);
const STATUS_INTERVAL: Duration = Duration::from_secs(2);
const CHANGES_MAX: usize = 500;

#[derive(Debug, Deserialize)]
pub(crate) struct EventsRequest {
    prefix: Option<Base64>,
    revision: Option<i64>,
}

#[derive(Debug, Serialize)]
struct Change {
    #[serde(flatten)]
    key: Key,
    deleted: bool,
    mod_revision: i64,
    version: i64,
}

/// The changes that are not sent yet: the last one of each key.
#[derive(Debug, Default)]
struct PendingChanges {
    changes: BTreeMap<Bytes, Change>,
    revision: i64,
    overflow: bool,
}

impl PendingChanges {
    fn add(&mut self, event: Event) {
        let deleted = event.r#type() == EventType::Delete;
        let Some(kv) = event.kv else { return };
        self.revision = self.revision.max(kv.mod_revision);
        if self.changes.len() == CHANGES_MAX && !self.changes.contains_key(&kv.key) {
            self.overflow = true;
            return;
        }
        // The copy frees the response, whose buffer the key shares with the values.
        let key = Bytes::copy_from_slice(&kv.key);
        let mod_revision = kv.mod_revision;
        let version = kv.version;
        self.changes.insert(key.clone(), Change { key: Key(key), deleted, mod_revision, version });
    }

    fn take_line(&mut self) -> Value {
        let Self { changes, revision, overflow } = std::mem::take(self);
        let changes: Vec<Change> = changes.into_values().collect();
        json!({ "type": "changes", "revision": revision, "overflow": overflow, "changes": changes })
    }
}

pub(crate) async fn events(
    store: &Store,
    overviews: &OverviewReceiver,
    request: EventsRequest,
    sink: &Sink,
) -> Result<()> {
    // A dedicated stream keeps a slow browser tab from delaying the others. A member without a
    // leader ends it.
    let client = store.client.with_watch_stream().with_require_leader();
    let span = KeySpan::of_prefix(&request.prefix.unwrap_or_default().0);
    let start_revision = request
        .revision
        .filter(|revision| *revision > 0)
        .map_or(0, |revision| revision.saturating_add(1));
    let watchers = match watch(store, &client, std::slice::from_ref(&span), start_revision).await {
        Err(error) if error.code == Code::Denied => {
            watch(store, &client, &store.readable_spans(&span).await?, start_revision).await?
        }
        watchers => watchers?,
    };
    let mut responses = stream::select_all(watchers.into_iter().map(|watcher| {
        stream::unfold(watcher, |mut watcher| async { Some((watcher.next().await?, watcher)) })
            .boxed()
    }));
    let mut flush_ticks = interval(CHANGES_INTERVAL);
    let mut status_ticks = interval(STATUS_INTERVAL);
    flush_ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    status_ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let status_line = || match overviews.borrow().as_deref() {
        Some(overview) => json!({
            "type": "status",
            "error": overview.error,
            "alarms": overview.alarm_kinds(),
            "unreachable": overview.unreachable(),
        }),
        None => json!({ "type": "status", "error": null, "alarms": [], "unreachable": 0 }),
    };
    status_ticks.reset();
    sink.line(status_line()).await;
    let mut pending = PendingChanges::default();
    loop {
        tokio::select! {
            _ = status_ticks.tick() => sink.line(status_line()).await,
            _ = flush_ticks.tick(), if !pending.changes.is_empty() => sink.line(pending.take_line()).await,
            response = responses.next() => {
                let Some(response) = response else { return Ok(()) };
                response?.events.into_iter().for_each(|event| pending.add(event));
            }
        }
    }
}

async fn watch(
    store: &Store,
    client: &Client,
    spans: &[KeySpan],
    start_revision: i64,
) -> Result<Vec<Watcher>> {
    let watches: Vec<_> = spans
        .iter()
        .map(|span| client.watch(span.start.clone()).range(span.range_end()))
        .map(|watch| watch.start_revision(start_revision).into_future())
        .collect();
    Ok(timeout(store.timeout, try_join_all(watches)).await.map_err(|_| Error::timed_out())??)
}

#[cfg(test)]
mod tests {
    use client::{Event, KeyValue};

    use super::{CHANGES_MAX, PendingChanges};

    #[test]
    fn changes_are_coalesced_and_bounded() {
        let put = |key: String, mod_revision| Event {
            kv: Some(KeyValue { key: key.into(), mod_revision, ..KeyValue::default() }),
            ..Event::default()
        };
        let mut pending = PendingChanges::default();
        (1..=1000).for_each(|revision| pending.add(put("a".into(), revision)));
        let line = pending.take_line();
        assert_eq!(line["changes"].as_array().map(Vec::len), Some(1));
        assert_eq!(
            (&line["changes"][0]["mod_revision"], &line["overflow"]),
            (&1000.into(), &false.into())
        );

        (1..=1000).for_each(|revision| pending.add(put(revision.to_string(), revision)));
        let line = pending.take_line();
        assert_eq!(line["changes"].as_array().map(Vec::len), Some(CHANGES_MAX));
        assert_eq!((&line["revision"], &line["overflow"]), (&1000.into(), &true.into()));
    }
}
