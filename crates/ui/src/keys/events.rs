//! Streams key changes to the web UI, coalesced so that a busy cluster does not flood it.

use std::collections::{BTreeMap, VecDeque};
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
use crate::store::{Changes, KeySpan, Store};
use crate::wire::{Base64, Key};

const CHANGES_INTERVAL: Duration = Duration::from_millis(250);
const STATUS_INTERVAL: Duration = Duration::from_secs(2);
const CHANGES_MAX: usize = 500;
/// The number of revisions whose changes count as recent. The member sends them with their values.
const RECENT_REVISIONS: i64 = 200;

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

impl Change {
    fn of(event: &Event) -> Self {
        let kv = event.kv();
        Self {
            // The copy frees the response, whose buffer the key shares with the values.
            key: Key(Bytes::copy_from_slice(&kv.key)),
            deleted: event.r#type() == EventType::Delete,
            mod_revision: kv.mod_revision,
            version: kv.version,
        }
    }
}

/// The changes that are not sent yet: the last one of each key.
#[derive(Debug, Default)]
struct PendingChanges {
    changes: BTreeMap<Bytes, Change>,
    revision: i64,
    overflow: bool,
}

impl PendingChanges {
    fn add(&mut self, event: &Event) {
        let kv = event.kv();
        self.revision = self.revision.max(kv.mod_revision);
        if self.changes.len() == CHANGES_MAX && !self.changes.contains_key(&kv.key) {
            self.overflow = true;
            return;
        }
        let change = Change::of(event);
        self.changes.insert(change.key.0.clone(), change);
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
    let cause = || overviews.borrow().as_ref().and_then(|overview| overview.error.clone());
    let watchers = match watch(store, &client, std::slice::from_ref(&span), start_revision).await {
        Err(error) if error.code == Code::Denied => {
            watch(store, &client, &store.readable_spans(&span).await?, start_revision).await?
        }
        Err(error) if error.code == Code::Unavailable => {
            return Err(cause().map_or(error, |cause| Code::Unavailable.with_message(cause)));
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
    let status_line = || json!({ "type": "status", "error": cause() });
    status_ticks.reset();
    sink.line(status_line()).await;
    let mut pending = PendingChanges::default();
    loop {
        tokio::select! {
            _ = status_ticks.tick() => sink.line(status_line()).await,
            _ = flush_ticks.tick(), if !pending.changes.is_empty() => sink.line(pending.take_line()).await,
            response = responses.next() => {
                let Some(response) = response else { return Ok(()) };
                response?.events.iter().for_each(|event| pending.add(event));
            }
        }
    }
}

/// Returns the last changes before the web UI has opened its stream.
pub(crate) async fn recent(store: &Store) -> Result<Value> {
    let all_keys = KeySpan::of_prefix(&Bytes::new());
    match recent_changes(store, std::slice::from_ref(&all_keys)).await {
        Err(error) if error.code == Code::Denied => {
            recent_changes(store, &store.readable_spans(&all_keys).await?).await
        }
        line => line,
    }
}

async fn recent_changes(store: &Store, spans: &[KeySpan]) -> Result<Value> {
    let replays = spans.iter().map(|span| async move {
        let last = store.header(&span.start).await?.revision;
        let mut changes = VecDeque::new();
        let keep = |event| {
            if changes.len() == CHANGES_MAX {
                changes.pop_front();
            }
            changes.push_back(Change::of(&event));
            Ok(())
        };
        store.replay(span, (last - RECENT_REVISIONS + 1).max(1)..=last, Changes::All, keep).await?;
        Ok::<_, Error>(changes)
    });
    let replays: Vec<_> = replays.collect();
    let changes: Vec<Change> = try_join_all(replays).await?.into_iter().flatten().collect();
    Ok(json!({ "changes": changes }))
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
        (1..=1000).for_each(|revision| pending.add(&put("a".into(), revision)));
        let line = pending.take_line();
        assert_eq!(line["changes"].as_array().map(Vec::len), Some(1));
        assert_eq!(
            (&line["changes"][0]["mod_revision"], &line["overflow"]),
            (&1000.into(), &false.into())
        );

        (1..=1000).for_each(|revision| pending.add(&put(revision.to_string(), revision)));
        let line = pending.take_line();
        assert_eq!(line["changes"].as_array().map(Vec::len), Some(CHANGES_MAX));
        assert_eq!((&line["revision"], &line["overflow"]), (&1000.into(), &true.into()));
    }
}
