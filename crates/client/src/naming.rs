//! Service discovery: endpoints that are stored below the name of a service, in the format of
//! etcd's `naming/endpoints` package.
//!
//! ```
//! # async fn example(client: client::Client) -> client::Result<()> {
//! use client::naming::{Endpoint, Manager};
//!
//! let manager = Manager::new(&client, "services/search")?;
//! let session = client.session().ttl(10).await?;
//! let endpoint = Endpoint::new("10.0.0.1:8080");
//! manager.add_endpoint("services/search/1", endpoint, session.lease()).await?;
//! for (key, endpoint) in manager.list().await? {
//!     println!("{key}: {}", endpoint.address);
//! }
//! # Ok(()) }
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use api::mvccpb::event::EventType;
use api::{Code, Status};
use futures_core::Stream;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tracing::warn;

use crate::client::Client;
use crate::error::{Error, Result};
use crate::op::{Delete, Put, Txn};
use crate::step::StepTask;
use crate::watch::{Event, KeyValue, Watcher};

/// An endpoint of a service.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Endpoint {
    /// The address, such as `host:port`.
    pub address: String,
    /// Additional data, in any form that JSON allows.
    pub metadata: Value,
}

impl Endpoint {
    /// Makes an endpoint with this address, and no additional data.
    #[must_use]
    pub fn new(address: impl Into<String>) -> Self {
        Self { address: address.into(), metadata: Value::Null }
    }
}

/// A change of the endpoints of a service.
#[derive(Clone, Debug, PartialEq)]
pub enum Update {
    /// Adds an endpoint, or replaces it.
    Add {
        /// The key of the endpoint.
        key: String,
        /// The endpoint itself.
        endpoint: Endpoint,
        /// The lease that the endpoint is attached to; 0 for none. [`EndpointWatcher`] does not
        /// report it, and always has 0 here.
        lease: i64,
    },
    /// Removes an endpoint.
    Delete {
        /// The key of the endpoint.
        key: String,
    },
}

impl Update {
    fn key(&self) -> &str {
        let (Self::Add { key, .. } | Self::Delete { key }) = self;
        key
    }
}

/// The value of an endpoint's key, as JSON.
#[derive(Debug, Serialize, Deserialize)]
struct Record {
    #[serde(rename = "Op", default)]
    op: u8,
    #[serde(rename = "Addr", default)]
    address: String,
    #[serde(rename = "Metadata", default)]
    metadata: Value,
}

/// Manages the endpoints of a service, whose keys begin with `<target>/`.
#[derive(Clone, Debug)]
pub struct Manager {
    client: Client,
    target: String,
}

impl Manager {
    /// Manages the endpoints of the service with this name.
    ///
    /// # Errors
    /// If the name is empty.
    pub fn new(client: &Client, target: impl Into<String>) -> Result<Self> {
        let target = target.into();
        if target.is_empty() {
            return Err(Error::Config("invalid target".to_owned()));
        }
        Ok(Self { client: client.clone(), target })
    }

    /// Makes several changes in one transaction.
    ///
    /// If the future is dropped, the request may or may not take effect.
    ///
    /// # Errors
    /// If a key does not begin with `<target>/`, or the request fails.
    pub async fn update(&self, updates: impl IntoIterator<Item = Update>) -> Result<()> {
        let mut txn: Txn<Client> = self.client.txn();
        for update in updates {
            if !update.key().starts_with(&format!("{}/", self.target)) {
                let target = &self.target;
                let key = update.key();
                let text = format!(
                    "endpoints: endpoint key should be prefixed with '{target}/' got: '{key}'"
                );
                return Err(Status::new(Code::InvalidArgument, text).into());
            }
            txn = match update {
                Update::Delete { key } => txn.then(Delete::new(key)),
                Update::Add { key, endpoint: Endpoint { address, metadata }, lease } => {
                    let record = Record { op: 0, address, metadata };
                    let value = serde_json::to_vec(&record)
                        .map_err(|error| Status::new(Code::InvalidArgument, error.to_string()))?;
                    txn.then(Put::new(key, value).lease(lease))
                }
            };
        }
        txn.await?;
        Ok(())
    }

    /// Adds an endpoint. It is removed when the lease expires or is revoked; a lease of 0 means
    /// none.
    ///
    /// If the future is dropped, the request may or may not take effect.
    ///
    /// # Errors
    /// As [`Manager::update`].
    pub async fn add_endpoint(
        &self,
        key: impl Into<String>,
        endpoint: Endpoint,
        lease: i64,
    ) -> Result<()> {
        self.update([Update::Add { key: key.into(), endpoint, lease }]).await
    }

    /// Removes an endpoint.
    ///
    /// If the future is dropped, the request may or may not take effect.
    ///
    /// # Errors
    /// As [`Manager::update`].
    pub async fn delete_endpoint(&self, key: impl Into<String>) -> Result<()> {
        self.update([Update::Delete { key: key.into() }]).await
    }

    /// Lists the endpoints by their keys. Values that are not endpoints are skipped.
    ///
    /// The future can be dropped at any time.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn list(&self) -> Result<BTreeMap<String, Endpoint>> {
        let response = self.client.get(format!("{}/", self.target)).prefix().serializable().await?;
        Ok(response.kvs.iter().filter_map(endpoint).collect())
    }

    /// Follows the endpoints: reports those that exist, and then all changes.
    ///
    /// The future can be dropped at any time.
    ///
    /// # Errors
    /// If a request fails.
    pub async fn watch(&self) -> Result<EndpointWatcher> {
        let reported_keys = BTreeSet::new();
        let state = State::watching(&reported_keys, self.clone().list_and_watch().await?);
        Ok(EndpointWatcher { manager: self.clone(), reported_keys, state })
    }

    /// Reads the endpoints that exist, and starts to watch for changes.
    async fn list_and_watch(self) -> Result<InitialState> {
        let prefix = format!("{}/", self.target);
        let response = self.client.get(prefix.as_str()).prefix().serializable().await?;
        let start_revision = response.header.map_or(0, |header| header.revision).saturating_add(1);
        let watcher = self.client.watch(prefix).prefix().start_revision(start_revision).await?;
        Ok(InitialState { existing: response.kvs.iter().filter_map(endpoint).collect(), watcher })
    }
}

/// The endpoints at one revision, and the watch of their changes since.
#[derive(Debug)]
struct InitialState {
    existing: BTreeMap<String, Endpoint>,
    watcher: Watcher,
}

/// Follows the endpoints of a service; made by [`Manager::watch`].
#[derive(Debug)]
pub struct EndpointWatcher {
    manager: Manager,
    /// The keys of the endpoints that were reported and not removed since.
    reported_keys: BTreeSet<String>,
    state: State,
}

/// Where an [`EndpointWatcher`] gets its next changes.
#[derive(Debug)]
enum State {
    /// It follows a watch.
    Watching {
        /// The changes up to the start of the watch, until they are reported.
        initial_updates: Vec<Update>,
        watcher: Watcher,
    },
    /// A compaction has ended the watch, so it reads the endpoints again.
    Restarting(StepTask<InitialState>),
    /// It has reported an error, which is its last item.
    Failed,
}

impl State {
    /// Begins to follow a new watch. The initial updates lead from the endpoints in
    /// `reported_keys` to those at its start.
    fn watching(
        reported_keys: &BTreeSet<String>,
        InitialState { existing, watcher }: InitialState,
    ) -> Self {
        let removed = reported_keys.iter().filter(|key| !existing.contains_key(*key));
        let mut initial_updates: Vec<Update> =
            removed.map(|key| Update::Delete { key: key.clone() }).collect();
        for (key, endpoint) in existing {
            initial_updates.push(Update::Add { key, endpoint, lease: 0 });
        }
        Self::Watching { initial_updates, watcher }
    }
}

// The inner `Client` does not implement these auto traits, but a panic leaves a client as usable
// as any of its clones.
impl UnwindSafe for EndpointWatcher {}
impl RefUnwindSafe for EndpointWatcher {}

impl EndpointWatcher {
    /// Returns the next changes. The first ones add the endpoints that exist already. If the
    /// history that this follows is compacted, it reads the endpoints again and continues. An error
    /// is the last item.
    ///
    /// If the future is dropped, nothing is lost: the next call continues where it stopped.
    pub async fn next(&mut self) -> Option<Result<Vec<Update>>> {
        if let State::Restarting(step) = &mut self.state {
            step.cancel();
        }
        poll_fn(|context| Pin::new(&mut *self).poll_next(context)).await
    }

    /// Polls for the next changes, of which there is at least one.
    fn poll_updates(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Vec<Update>>>> {
        loop {
            match &mut self.state {
                State::Watching { initial_updates, .. } if !initial_updates.is_empty() => {
                    return Poll::Ready(Some(Ok(std::mem::take(initial_updates))));
                }
                State::Watching { watcher, .. } => {
                    let response = match ready!(Pin::new(watcher).poll_next(context)) {
                        Some(Err(Error::Compacted { .. })) => {
                            self.state = State::Restarting(StepTask::default());
                            continue;
                        }
                        Some(response) => response?,
                        None => return Poll::Ready(None),
                    };
                    let updates: Vec<Update> = response.events.iter().filter_map(update).collect();
                    if !updates.is_empty() {
                        return Poll::Ready(Some(Ok(updates)));
                    }
                }
                State::Restarting(step) => {
                    let initial_state =
                        ready!(step.poll(context, || self.manager.clone().list_and_watch()))?;
                    self.state = State::watching(&self.reported_keys, initial_state);
                }
                State::Failed => return Poll::Ready(None),
            }
        }
    }

    /// Records which endpoints the caller knows after these changes.
    fn record_reported(&mut self, updates: &[Update]) {
        for update in updates {
            match update {
                Update::Add { key, .. } => self.reported_keys.insert(key.clone()),
                Update::Delete { key } => self.reported_keys.remove(key),
            };
        }
    }
}

impl Stream for EndpointWatcher {
    type Item = Result<Vec<Update>>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        let item = ready!(this.poll_updates(context));
        match &item {
            Some(Ok(updates)) => this.record_reported(updates),
            Some(Err(_)) => this.state = State::Failed,
            None => {}
        }
        Poll::Ready(item)
    }
}

/// Converts an event to a change; `None` if it is not about an endpoint.
fn update(event: &Event) -> Option<Update> {
    let kv = event.kv.as_ref()?;
    if event.r#type() == EventType::Delete {
        return Some(Update::Delete { key: String::from_utf8_lossy(&kv.key).into_owned() });
    }
    let (key, endpoint) = endpoint(kv)?;
    Some(Update::Add { key, endpoint, lease: 0 })
}

/// Parses a key with its value; `None` if it is not an endpoint.
fn endpoint(kv: &KeyValue) -> Option<(String, Endpoint)> {
    let key = String::from_utf8_lossy(&kv.key).into_owned();
    match serde_json::from_slice(&kv.value) {
        Ok(Record { address, metadata, .. }) => Some((key, Endpoint { address, metadata })),
        Err(error) => {
            warn!(key, %error, "unmarshal endpoint update failed");
            None
        }
    }
}
