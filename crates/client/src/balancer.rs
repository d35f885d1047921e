//! The round-robin load balancer, which keeps a connection to each endpoint.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tracing::debug;

use crate::channel::{Channel, ConnectionOptions};
use crate::config::ReconnectBackoff;
use crate::connect_error::{ConnectError, NotConnectedReason};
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
    table: Mutex<EndpointTable>,
    connectivity: watch::Sender<Connectivity>,
}

/// The connectivity state that waiting RPCs subscribe to.
#[derive(Clone, Copy, Debug, Default)]
struct Connectivity {
    /// How many connections were made so far.
    connection_count: u64,
    /// Every endpoint has failed with a permanent error.
    has_permanent_error: bool,
}

#[derive(Debug, Default)]
struct EndpointTable {
    subchannels: Vec<Subchannel>,
    /// The index at which the search for the next connection begins.
    next_index: usize,
    last_error: Option<ConnectError>,
}

/// An endpoint, and the task that keeps it connected.
#[derive(Debug)]
struct Subchannel {
    endpoint: String,
    channel: Option<Channel>,
    /// Whether the last connection attempt failed with a permanent error.
    has_permanent_error: bool,
    reconnect_task: JoinHandle<()>,
}

impl Drop for Subchannel {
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
        self.shared
            .table()
            .subchannels
            .iter()
            .map(|subchannel| subchannel.endpoint.clone())
            .collect()
    }

    /// How many endpoints there are.
    pub(crate) fn len(&self) -> usize {
        self.shared.table().subchannels.len()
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
        let mut old_subchannels = std::mem::take(&mut table.subchannels);
        for (endpoint, route) in endpoints.iter().zip(routes) {
            let existing =
                old_subchannels.iter().position(|subchannel| subchannel.endpoint == *endpoint);
            let subchannel = match existing {
                Some(index) => old_subchannels.swap_remove(index),
                None => Subchannel {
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
            table.subchannels.push(subchannel);
        }
        Ok(())
    }

    /// Returns the next connection in round-robin order. Waits until an endpoint is connected.
    pub(crate) async fn pick(&self) -> Channel {
        self.pick_except(&[]).await
    }

    /// As [`Self::pick`], but skips these connections.
    pub(crate) async fn pick_except(&self, excluded: &[Channel]) -> Channel {
        let mut connectivity = self.shared.connectivity.subscribe();
        loop {
            connectivity.mark_unchanged();
            if let Some(channel) = self.shared.table().next_channel(excluded) {
                return channel;
            }
            // This can't fail: the sender is in `self`.
            let _ = connectivity.changed().await;
        }
    }

    /// Makes this connection the next in round-robin order.
    pub(crate) fn prefer(&self, channel: &Channel) {
        let mut table = self.shared.table();
        let index = table.subchannels.iter().position(|subchannel| {
            subchannel.channel.as_ref().is_some_and(|other| other.is_same(channel))
        });
        table.next_index = index.unwrap_or(table.next_index);
    }

    /// Why no endpoint is connected; `None` if one is.
    pub(crate) fn connection_failure(&self) -> Option<NotConnectedReason> {
        let mut table = self.shared.table();
        if table.next_channel(&[]).is_some() {
            return None;
        }
        Some(table.not_connected_reason())
    }

    /// Whether any endpoint was ever connected.
    pub(crate) fn was_connected(&self) -> bool {
        self.shared.connectivity.borrow().connection_count > 0
    }

    /// Waits until every endpoint has failed permanently, or until `timeout` expires, and returns
    /// the reason. Never returns if an endpoint was connected before that.
    pub(crate) async fn never_connected(&self, timeout: Duration) -> NotConnectedReason {
        let mut connectivity = self.shared.connectivity.subscribe();
        let first_outcome =
            connectivity.wait_for(|state| state.connection_count > 0 || state.has_permanent_error);
        let first_outcome = dial::timeout_awake(timeout, first_outcome).await;
        let has_connected =
            first_outcome.is_ok_and(|state| state.is_ok_and(|state| state.connection_count > 0));
        if has_connected {
            std::future::pending::<()>().await;
        }
        self.shared.table().not_connected_reason()
    }
}

impl Shared {
    fn table(&self) -> MutexGuard<'_, EndpointTable> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl EndpointTable {
    fn not_connected_reason(&self) -> NotConnectedReason {
        if let Some(error) = &self.last_error {
            return NotConnectedReason::Failed(error.clone());
        }
        let name = |Subchannel { endpoint, .. }: &Subchannel| {
            let failure = Target::parse(endpoint).ok().and_then(|target| target.proxy_failure());
            failure.map_or_else(|| endpoint.clone(), |failure| format!("{endpoint} ({failure})"))
        };
        let names: Vec<String> = self.subchannels.iter().map(name).collect();
        NotConnectedReason::Connecting(names.join(", "))
    }

    fn next_channel(&mut self, excluded: &[Channel]) -> Option<Channel> {
        let count = self.subchannels.len();
        let start = self.next_index;
        let usable = |subchannel: &Subchannel| {
            let channel = subchannel.channel.clone().filter(|channel| !channel.is_closed())?;
            excluded.iter().all(|other| !other.is_same(&channel)).then_some(channel)
        };
        let next_usable = (0..count).map(|offset| (start + offset) % count).find_map(|index| {
            let channel = usable(self.subchannels.get(index)?)?;
            Some((index, channel))
        });
        let (index, channel) = next_usable?;
        self.next_index = index + 1;
        Some(channel)
    }

    fn set_channel(&mut self, endpoint: &str, channel: Option<Channel>) {
        if let Some(subchannel) =
            self.subchannels.iter_mut().find(|subchannel| subchannel.endpoint == endpoint)
        {
            subchannel.channel = channel;
            subchannel.has_permanent_error = false;
        }
    }

    /// Records a failed connection attempt. Returns whether all endpoints now have permanent
    /// errors.
    fn on_connect_failure(&mut self, endpoint: &str, failure: ConnectError) -> bool {
        if let Some(subchannel) =
            self.subchannels.iter_mut().find(|subchannel| subchannel.endpoint == endpoint)
        {
            subchannel.has_permanent_error = failure.is_permanent();
        }
        self.last_error = Some(failure);
        self.subchannels.iter().all(|subchannel| subchannel.has_permanent_error)
    }
}

/// Connects to an endpoint, and reconnects whenever the connection closes. Backs off after a
/// failure.
async fn keep_connected(
    shared: Weak<Shared>,
    endpoint: String,
    (target, tls): (Target, Option<Connector>),
    options: ConnectionOptions,
    backoff_bounds: ReconnectBackoff,
) {
    let mut backoff = backoff_bounds.first;
    loop {
        let result = Channel::connect(&target, tls.as_ref(), options).await;
        let started_at = Instant::now();
        match result {
            Ok(channel) => {
                let Some(balancer) = shared.upgrade() else { return };
                balancer.table().set_channel(&endpoint, Some(channel.clone()));
                balancer.connectivity.send_modify(|state| {
                    *state = Connectivity {
                        connection_count: state.connection_count + 1,
                        has_permanent_error: false,
                    };
                });
                drop(balancer);
                channel.wait_closed().await;
                let Some(balancer) = shared.upgrade() else { return };
                balancer.table().set_channel(&endpoint, None);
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
        if started_at.elapsed() >= backoff_bounds.first {
            backoff = backoff_bounds.first;
            continue;
        }
        tokio::time::sleep(jitter(backoff, BACKOFF_JITTER)).await;
        backoff = backoff.mul_f64(BACKOFF_MULTIPLIER).min(backoff_bounds.max);
    }
}
