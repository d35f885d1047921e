//! The round-robin load balancer, which keeps a connection to each endpoint.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tracing::debug;

use crate::channel::{Channel, ConnectionOptions};
use crate::config::ReconnectBackoff;
use crate::connect_error::{ConnectError, Unconnected};
use crate::endpoint::{Scheme, Target};
use crate::error::Result;
use crate::jitter::jitter;
use crate::security::{Connector, Security};

/// The multiplier of the exponential backoff (grpc-go's value).
const BACKOFF_MULTIPLIER: f64 = 1.6;

/// The jitter of the backoff, as a fraction (grpc-go's value).
const BACKOFF_JITTER: f64 = 0.2;

/// The endpoints of a client, with their connections.
#[derive(Debug)]
pub(crate) struct Balancer {
    shared: Arc<Shared>,
    options: ConnectionOptions,
    security: Security,
    backoff: ReconnectBackoff,
}

/// The state that the connection tasks write and RPCs read. Both run on any thread, so it is behind
/// a lock, which is held only briefly.
#[derive(Debug)]
struct Shared {
    table: Mutex<Table>,
    connectivity: watch::Sender<Connectivity>,
}

/// The connectivity state that waiting RPCs subscribe to.
#[derive(Clone, Copy, Debug, Default)]
struct Connectivity {
    /// How many connections were made so far.
    connections: u64,
    /// Every endpoint has failed with a permanent error.
    has_permanent_error: bool,
}

#[derive(Debug, Default)]
struct Table {
    slots: Vec<Slot>,
    /// The index at which the search for the next connection begins.
    next: usize,
    last_error: Option<ConnectError>,
}

/// An endpoint, and the task that keeps it connected.
#[derive(Debug)]
struct Slot {
    endpoint: String,
    channel: Option<Channel>,
    /// Whether the last connection attempt failed with a permanent error.
    has_permanent_error: bool,
    reconnect_task: JoinHandle<()>,
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.reconnect_task.abort();
    }
}

impl Balancer {
    /// Starts to connect to all endpoints, without waiting for that.
    ///
    /// # Errors
    /// If an endpoint can never be used.
    pub(crate) fn new(
        endpoints: &[String],
        options: ConnectionOptions,
        security: Security,
        backoff: ReconnectBackoff,
    ) -> Result<Self> {
        let shared = Shared { table: Mutex::default(), connectivity: watch::Sender::default() };
        let balancer = Self { shared: Arc::new(shared), options, security, backoff };
        balancer.set_endpoints(endpoints)?;
        Ok(balancer)
    }

    /// The endpoints, as they were configured.
    pub(crate) fn endpoints(&self) -> Vec<String> {
        self.shared.table().slots.iter().map(|slot| slot.endpoint.clone()).collect()
    }

    /// How many endpoints there are.
    pub(crate) fn len(&self) -> usize {
        self.shared.table().slots.len()
    }

    /// Replaces the endpoints. Connections to those that stay are kept.
    ///
    /// # Errors
    /// If an endpoint can never be used. Nothing has changed then.
    pub(crate) fn set_endpoints(&self, endpoints: &[String]) -> Result<()> {
        let route = |endpoint: &String| {
            Ok((Target::parse(endpoint)?, self.security.connector(Scheme::of(endpoint))?))
        };
        let routes = endpoints.iter().map(route).collect::<Result<Vec<_>>>()?;
        let mut table = self.shared.table();
        let mut old = std::mem::take(&mut table.slots);
        for (endpoint, route) in endpoints.iter().zip(routes) {
            let existing = old.iter().position(|slot| slot.endpoint == *endpoint);
            let slot = match existing {
                Some(index) => old.swap_remove(index),
                None => Slot {
                    endpoint: endpoint.clone(),
                    channel: None,
                    has_permanent_error: false,
                    reconnect_task: tokio::spawn(keep_connected(
                        Arc::downgrade(&self.shared),
                        endpoint.clone(),
                        route,
                        self.options,
                        self.backoff,
                    )),
                },
            };
            table.slots.push(slot);
        }
        Ok(())
    }

    /// Returns the next connection in round-robin order. Waits until an endpoint is connected.
    pub(crate) async fn pick(&self) -> Channel {
        let mut connectivity = self.shared.connectivity.subscribe();
        loop {
            connectivity.mark_unchanged();
            if let Some(channel) = self.shared.table().next_channel() {
                return channel;
            }
            // This can't fail: the sender is in `self`.
            let _ = connectivity.changed().await;
        }
    }

    /// Why no endpoint is connected; `None` if one is.
    pub(crate) fn unconnected(&self) -> Option<Unconnected> {
        let mut table = self.shared.table();
        if table.next_channel().is_some() {
            return None;
        }
        Some(table.unconnected_reason())
    }

    /// Whether any endpoint was ever connected.
    pub(crate) fn was_connected(&self) -> bool {
        self.shared.connectivity.borrow().connections > 0
    }

    /// Waits until every endpoint has failed permanently, or until `timeout` expires, and returns
    /// the reason. Never returns if an endpoint was connected before that.
    pub(crate) async fn never_connected(&self, timeout: Duration) -> Unconnected {
        let mut connectivity = self.shared.connectivity.subscribe();
        let first_outcome =
            connectivity.wait_for(|state| state.connections > 0 || state.has_permanent_error);
        let first_outcome = dial::timeout_awake(timeout, first_outcome).await;
        if first_outcome.is_ok_and(|state| state.is_ok_and(|state| state.connections > 0)) {
            std::future::pending::<()>().await;
        }
        self.shared.table().unconnected_reason()
    }
}

impl Shared {
    fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Table {
    fn unconnected_reason(&self) -> Unconnected {
        if let Some(error) = &self.last_error {
            return Unconnected::Failed(error.clone());
        }
        let names: Vec<&str> = self.slots.iter().map(|slot| slot.endpoint.as_str()).collect();
        Unconnected::Connecting(names.join(", "))
    }

    fn next_channel(&mut self) -> Option<Channel> {
        let count = self.slots.len();
        let start = self.next;
        let usable = |slot: &Slot| slot.channel.clone().filter(|channel| !channel.is_closed());
        let next_usable = (0..count).map(|offset| (start + offset) % count).find_map(|index| {
            let channel = usable(self.slots.get(index)?)?;
            Some((index, channel))
        });
        let (index, channel) = next_usable?;
        self.next = index + 1;
        Some(channel)
    }

    fn set(&mut self, endpoint: &str, channel: Option<Channel>) {
        if let Some(slot) = self.slots.iter_mut().find(|slot| slot.endpoint == endpoint) {
            slot.channel = channel;
            slot.has_permanent_error = false;
        }
    }

    /// Records a failed connection attempt. Returns whether all endpoints now have permanent
    /// errors.
    fn on_connect_failure(&mut self, endpoint: &str, failure: ConnectError) -> bool {
        if let Some(slot) = self.slots.iter_mut().find(|slot| slot.endpoint == endpoint) {
            slot.has_permanent_error = failure.is_permanent();
        }
        self.last_error = Some(failure);
        self.slots.iter().all(|slot| slot.has_permanent_error)
    }
}

/// Connects to an endpoint, and reconnects whenever the connection closes. Backs off after a
/// failure.
async fn keep_connected(
    shared: Weak<Shared>,
    endpoint: String,
    (target, tls): (Target, Option<Connector>),
    options: ConnectionOptions,
    bounds: ReconnectBackoff,
) {
    let mut backoff = bounds.first;
    loop {
        let result = Channel::connect(&target, tls.as_ref(), options).await;
        let started_at = Instant::now();
        match result {
            Ok(channel) => {
                let Some(balancer) = shared.upgrade() else { return };
                balancer.table().set(&endpoint, Some(channel.clone()));
                balancer.connectivity.send_modify(|state| {
                    *state = Connectivity {
                        connections: state.connections + 1,
                        has_permanent_error: false,
                    };
                });
                drop(balancer);
                channel.wait_closed().await;
                let Some(balancer) = shared.upgrade() else { return };
                balancer.table().set(&endpoint, None);
                debug!(endpoint, "connection closed");
            }
            Err(failure) => {
                debug!(endpoint, reason = failure.to_string(), "connection failed");
                let Some(balancer) = shared.upgrade() else { return };
                let has_permanent_error = balancer.table().on_connect_failure(&endpoint, failure);
                balancer.connectivity.send_if_modified(|state| {
                    std::mem::replace(&mut state.has_permanent_error, has_permanent_error)
                        != has_permanent_error
                });
            }
        }
        // Reconnect at once if the connection lasted. If it was closed right after it was made,
        // that counts as a failure.
        if started_at.elapsed() >= bounds.first {
            backoff = bounds.first;
            continue;
        }
        tokio::time::sleep(jitter(backoff, BACKOFF_JITTER)).await;
        backoff = backoff.mul_f64(BACKOFF_MULTIPLIER).min(bounds.max);
    }
}
