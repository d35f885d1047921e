//! The watch of one API server on one resource.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::error::Error;
use std::rc::Rc;
use std::time::{Duration, Instant};

use client::{Client, Event, EventType, KeyValue, Watcher};
use tokio::sync::watch;
use tokio::task::spawn_local;
use tokio::time::{timeout, timeout_at};

use crate::Release;
use crate::Result;
use crate::resource::Resource;
use crate::values::Values;
use crate::write_log::{Entry, WriteLog};

/// While reads wait for a cache, it asks for progress at most this often. They wait for at most the
/// limit.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(3);
/// A watch is stuck if it gets neither an event nor a progress notification in more rounds than
/// this.
const IDLE_ROUNDS_MAX: u32 = 5;

pub(crate) struct Cache {
    resource: Resource,
    value_bytes: usize,
    has_previous_values: bool,
    values: Rc<Values>,
    /// The revision up to which the watch is complete.
    revision: watch::Sender<i64>,
    /// The `mod_revision` of each object at that revision.
    objects: RefCell<HashMap<Vec<u8>, i64>>,
    /// When the next progress request may be sent. All reads share the requests.
    next_request: Cell<Instant>,
    events: RefCell<Vec<Entry>>,
    /// The revision after which `events` begins.
    checked_revision: Cell<i64>,
    /// The number of rounds in a row in which the watch has got nothing.
    idle_rounds: Cell<u32>,
    end: RefCell<Option<End>>,
}

/// Why a watch has ended, and up to which revision it is complete.
struct End {
    error: Box<dyn Error>,
    revision: i64,
}

impl Cache {
    /// Streams all objects, which must be `count` if that is known, and watches from there on.
    pub(crate) async fn start(
        client: &Client,
        release: Release,
        resource: Resource,
        value_bytes: usize,
        count: Option<u64>,
        values: Rc<Values>,
    ) -> Result<Rc<Self>> {
        let prefix = resource.prefix();
        let mut chunks = client.get(prefix.as_str()).prefix().stream().await?;
        let mut revision = 0;
        let mut listed = 0;
        let mut objects = HashMap::new();
        while let Some(chunk) = chunks.next().await? {
            revision = revision.max(chunk.header.unwrap_or_default().revision);
            listed += chunk.kvs.len() as u64;
            objects.extend(chunk.kvs.iter().map(|kv| (kv.key.to_vec(), kv.mod_revision)));
        }
        if let Some(count) = count
            && listed != count
        {
            return Err(format!("{prefix} has {listed} of {count} objects").into());
        }
        let watch = client.watch(prefix).prefix().start_revision(revision + 1).progress_notify();
        let has_previous_values = release == Release::V1_37;
        let watch = if has_previous_values { watch.prev_kv() } else { watch };
        let watcher = watch.await?;
        let cache = Rc::new(Self {
            resource,
            value_bytes,
            has_previous_values,
            values,
            revision: watch::Sender::new(revision),
            objects: RefCell::new(objects),
            next_request: Cell::new(Instant::now()),
            events: RefCell::default(),
            checked_revision: Cell::new(revision),
            idle_rounds: Cell::default(),
            end: RefCell::default(),
        });
        let task_cache = Rc::clone(&cache);
        spawn_local(async move {
            let error = task_cache.follow(watcher).await.err();
            // The watch will get nothing more, so no read needs to wait for it.
            let revision = task_cache.revision.send_replace(i64::MAX);
            task_cache.end.replace(error.map(|error| End { error, revision }));
        });
        Ok(cache)
    }

    async fn follow(&self, mut watcher: Watcher) -> Result {
        loop {
            let response = watcher.next().await.ok_or("it has ended")??;
            let time = Instant::now();
            let mut revision = response.header.revision;
            for event in &response.events {
                let entry = self.apply(event, time)?;
                if entry.revision <= *self.revision.borrow() {
                    return Err(format!("revision {} has come too late", entry.revision).into());
                }
                revision = entry.revision;
                self.events.borrow_mut().push(entry);
            }
            self.revision.send_modify(|current| *current = revision.max(*current));
        }
    }

    /// Checks an event, and changes its object.
    fn apply(&self, event: &Event, time: Instant) -> Result<Entry> {
        let stamp_of = |kv: &KeyValue| self.values.stamp_of(&kv.value, self.value_bytes);
        let new = event.kv.as_ref().ok_or("an event has no key")?;
        let is_put = event.r#type() == EventType::Put;
        let stamp = if is_put { Some(stamp_of(new).ok_or("a value is damaged")?) } else { None };
        let is_creation = is_put && new.version == 1;
        let needs_previous = self.has_previous_values && !is_creation;
        if needs_previous && event.prev_kv.as_ref().and_then(stamp_of).is_none() {
            return Err("a previous value is missing or damaged".into());
        }
        if is_put {
            self.objects.borrow_mut().insert(new.key.to_vec(), new.mod_revision);
        } else {
            self.objects.borrow_mut().remove(&new.key[..]);
        }
        Ok(Entry { revision: new.mod_revision, stamp, time })
    }

    pub(crate) async fn wait_for_revision(&self, revision: i64) {
        let _ = self.revision.subscribe().wait_for(|current| *current >= revision).await;
    }

    /// Learns the current revision with a linearizable get of a key that does not exist.
    pub(crate) async fn current_revision(&self, client: &Client) -> Result<i64> {
        let current = client.get(self.resource.prefix()).limit(1).await?;
        Ok(current.header.unwrap_or_default().revision)
    }

    /// Asks for progress until the watch has reached this revision.
    async fn wait_for(&self, client: &Client, revision: i64) -> Result {
        let request_progress = async {
            while *self.revision.borrow() < revision {
                let now = Instant::now();
                if now >= self.next_request.get() {
                    client.request_progress();
                    self.next_request.set(now + PROGRESS_INTERVAL);
                }
                let _ =
                    timeout_at(self.next_request.get().into(), self.wait_for_revision(revision))
                        .await;
            }
        };
        Ok(timeout(PROGRESS_TIMEOUT, request_progress).await?)
    }

    /// A consistent list: learns the current revision, and waits until the watch has reached it.
    pub(crate) async fn catch_up(&self, client: &Client) -> Result {
        let revision = self.current_revision(client).await?;
        self.wait_for(client, revision).await
    }

    /// The `mod_revision` of an object at this revision or a later one, or 0 if it does not exist.
    /// Returns `None` if the watch does not get that far in time.
    pub(crate) async fn look_up(&self, client: &Client, key: &str, revision: i64) -> Option<i64> {
        self.wait_for(client, revision).await.ok()?;
        let mod_revision = self.objects.borrow().get(key.as_bytes()).copied().unwrap_or(0);
        (!self.has_ended()).then_some(mod_revision)
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.end.borrow().is_some()
    }

    /// Checks the events since the last call, forgets them, and returns the revision that the watch
    /// has reached. A member may have ended the watch with an error, but nothing may be missing
    /// before that.
    pub(crate) fn check_round(&self, write_log: &WriteLog) -> Result<i64> {
        let reached = match &*self.end.borrow() {
            None => *self.revision.borrow(),
            Some(end) if end.error.is::<client::Error>() => end.revision,
            Some(end) => return Err(end.error.to_string().into()),
        };
        let checked = self.checked_revision.replace(reached);
        self.idle_rounds.set(if reached == checked { self.idle_rounds.get() + 1 } else { 0 });
        if self.idle_rounds.get() > IDLE_ROUNDS_MAX {
            return Err(format!("it is stuck at revision {reached}").into());
        }
        write_log.between(checked, reached).check(&self.events.take(), &mut Vec::new())?;
        Ok(reached)
    }

    /// See [`WriteLog::check`].
    pub(crate) fn check(
        &self,
        write_log: &WriteLog,
        lags: &mut Vec<Duration>,
    ) -> std::result::Result<(), String> {
        let log_result = write_log.check(&self.events.borrow(), lags);
        let result = self.end.take().map_or(log_result, |end| Err(end.error.to_string()));
        result.map_err(|reason| format!("a watch of {}: {reason}", self.resource.prefix()))
    }
}
