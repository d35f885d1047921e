//! The watch of one API server on one resource.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::{Duration, Instant};

use client::{Client, Event, EventType, KeyValue, Watcher};
use tokio::sync::watch;
use tokio::task::spawn_local;
use tokio::time::timeout;

use super::resource::Resource;
use super::write_log::{Entry, WriteLog};
use crate::rounds::Result;
use crate::values::Values;

/// How a consistent list waits for its cache.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);
const PROGRESS_LIMIT: Duration = Duration::from_secs(3);

pub(super) struct Cache {
    resource: Resource,
    values: Rc<Values>,
    /// The revision up to which the watch is complete.
    revision: watch::Sender<i64>,
    events: RefCell<Vec<Entry>>,
    /// Why the watch has ended.
    error: RefCell<Option<String>>,
}

impl Cache {
    /// Streams all objects, which must be `count`, and watches from there on.
    pub(super) async fn start(
        client: &Client,
        resource: Resource,
        count: u64,
        values: Rc<Values>,
    ) -> Result<Rc<Self>> {
        let prefix = resource.prefix();
        let mut parts = client.get(prefix.as_str()).prefix().stream().await?;
        let mut revision = 0;
        let mut listed = 0;
        while let Some(part) = parts.next().await? {
            revision = revision.max(part.header.unwrap_or_default().revision);
            listed += part.kvs.len() as u64;
        }
        if listed != count {
            return Err(format!("{prefix} has {listed} of {count} objects").into());
        }
        let watch = client.watch(prefix).prefix().start_revision(revision + 1);
        let watcher = watch.prev_kv().progress_notify().await?;
        let cache = Rc::new(Self {
            resource,
            values,
            revision: watch::Sender::new(revision),
            events: RefCell::default(),
            error: RefCell::default(),
        });
        let follower = Rc::clone(&cache);
        spawn_local(async move {
            let error = follower.follow(watcher).await.err();
            follower.error.replace(error.map(|err| err.to_string()));
            // The watch will get nothing more, so no list needs to wait for it.
            follower.revision.send_replace(i64::MAX);
        });
        Ok(cache)
    }

    async fn follow(&self, mut watcher: Watcher) -> Result {
        loop {
            let response = watcher.next().await.ok_or("it has ended")??;
            let time = Instant::now();
            let mut revision = response.header.revision;
            for event in &response.events {
                let entry = self.read(event, time)?;
                if entry.revision <= *self.revision.borrow() {
                    return Err(format!("revision {} has come too late", entry.revision).into());
                }
                revision = entry.revision;
                self.events.borrow_mut().push(entry);
            }
            self.revision.send_modify(|known| *known = revision.max(*known));
        }
    }

    fn read(&self, event: &Event, time: Instant) -> Result<Entry> {
        let stamp_of = |it: &KeyValue| self.values.stamp_of(&it.value, self.resource.value_bytes());
        let new = event.kv.as_ref().ok_or("an event has no key")?;
        let is_put = event.r#type() == EventType::Put;
        let stamp = if is_put { Some(stamp_of(new).ok_or("a value is damaged")?) } else { None };
        let is_creation = is_put && new.version == 1;
        if !is_creation && event.prev_kv.as_ref().and_then(stamp_of).is_none() {
            return Err("a previous value is missing or damaged".into());
        }
        Ok(Entry { revision: new.mod_revision, stamp, time })
    }

    pub(super) async fn reach(&self, revision: i64) {
        let _ = self.revision.subscribe().wait_for(|known| *known >= revision).await;
    }

    /// A consistent list: learns the current revision, and asks for progress until the watch has reached it.
    pub(super) async fn catch_up(&self, client: &Client) -> Result {
        let current = client.get(self.resource.prefix()).limit(1).await?;
        let revision = current.header.unwrap_or_default().revision;
        let ask = async {
            while *self.revision.borrow() < revision {
                client.request_progress();
                let _ = timeout(PROGRESS_INTERVAL, self.reach(revision)).await;
            }
        };
        Ok(timeout(PROGRESS_LIMIT, ask).await?)
    }

    /// See [`WriteLog::check`].
    pub(super) fn check(
        &self,
        write_log: &WriteLog,
        lags: &mut Vec<Duration>,
    ) -> std::result::Result<(), String> {
        let checked = write_log.check(&self.events.borrow(), lags);
        let result = self.error.take().map_or(checked, Err);
        result.map_err(|why| format!("a watch of {}: {why}", self.resource.prefix()))
    }
}
