//! The connections to the members.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use api::etcdserverpb::ResponseHeader;
use api::wire::{Field, Reader, Value};
use api::{Code, Status};
use bytes::Bytes;
use client::relay::{self, Relay};
use client::{Client, Config};
use cobra::Input;
use daemon::log::List;
use prost::Message as _;
use tokio::task::spawn_local;
use tokio::time::sleep;
use tracing::{info, warn};

use crate::{discover, flags};

/// The delay before a failed RPC or stream is retried.
pub(super) const RETRY_BACKOFF: Duration = Duration::from_millis(50);
/// The maximum number of attempts per RPC. Clients add their own retries.
const ATTEMPTS_MAX: u32 = 20;
/// The maximum reconnect backoff.
const RECONNECT_BACKOFF_MAX: Duration = Duration::from_secs(1);
/// The minimum interval between pings, as in grpc-go. Members disconnect clients that ping too
/// often.
const PING_INTERVAL_MIN: Duration = Duration::from_secs(10);
/// What `--dial-keepalive-timeout=0` stands for.
const PING_TIMEOUT_FOR_ZERO: Duration = Duration::from_secs(20);
const SYNC_TIMEOUT: Duration = Duration::from_secs(5);
const SYNC_RETRY_BACKOFF: Duration = Duration::from_secs(5);
/// How often to log that no member is reachable.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// The metadata of a client's call that is passed on to members.
#[derive(Clone, Default)]
pub(super) struct Caller {
    pub(super) token: Option<Arc<str>>,
    pub(super) requires_leader: bool,
}

/// Two connections to each member. Streams have their own, so that they can't use up the
/// flow-control window or the member's limit on streams for unary RPCs.
pub(super) struct MemberClients {
    unary_client: Client,
    stream_client: Client,
    pub(super) namespace: Bytes,
    /// The highest revision that a client may have observed through this proxy.
    pub(super) revision: Cell<i64>,
}

impl MemberClients {
    /// Begins to connect, and does not wait for a member.
    pub(super) async fn connect(input: &Input, tls: Option<tls::Options>) -> Result<Self, String> {
        let options = tls.clone().unwrap_or_default();
        let endpoints = match discover::endpoints(input, "cacert", &options).await?.as_slice() {
            [] => input.list("endpoints").to_vec(),
            discovered => discovered.iter().map(dial::srv::Endpoint::url).collect(),
        };
        let mut config = client_config(input, endpoints);
        if let Some(tls) = tls {
            config = config.tls(tls.into());
        }
        let connect =
            async |config: Config| Client::connect(config).await.map_err(|error| error.to_string());
        let namespace = Bytes::copy_from_slice(input.bytes("namespace"));
        // Any number of reads may be in flight upstream, so their responses must be paced.
        let unary_client =
            connect(config.clone().pace_responses()).await?.with_namespace(&namespace);
        let stream_client = connect(config).await?;
        if let Some(interval) = flags::duration(input, "endpoints-auto-sync-interval") {
            spawn_local(sync_endpoints(unary_client.clone(), stream_client.clone(), interval));
        }
        spawn_local(report_outages(unary_client.clone()));
        Ok(Self { unary_client, stream_client, namespace, revision: Cell::new(0) })
    }

    pub(super) fn on_header(&self, header: &ResponseHeader) {
        self.revision.set(self.revision.get().max(header.revision));
    }

    /// Records the revision of a response to any unary RPC, whose first field is its header.
    pub(super) fn on_response(&self, response: &[u8]) {
        if let Ok(Some(Field { number: 1, value: Value::Bytes(header) })) =
            Reader::new(response).next_field()
            && let Ok(header) = ResponseHeader::decode(header)
        {
            self.on_header(&header);
        }
    }

    /// The client for unary RPCs. It has the namespace, and no token.
    pub(super) fn client(&self) -> &Client {
        &self.unary_client
    }

    pub(super) fn for_calls(&self, caller: &Caller) -> Relay {
        Relay::new(&self.unary_client, caller.token.clone(), caller.requires_leader)
    }

    pub(super) fn for_streams(&self, caller: &Caller) -> Relay {
        Relay::new(&self.stream_client, caller.token.clone(), caller.requires_leader)
    }

    /// The number of failed attempts after which all members are assumed to fail.
    pub(super) fn failover_attempts_max(&self) -> usize {
        3 * self.stream_client.endpoints().len()
    }

    /// Whether a stream that ended with this status is opened again. As for calls, a learner's
    /// rejection is final only if there is no other endpoint, because a voter may be restarting.
    pub(super) fn may_resume(&self, status: &Status) -> bool {
        let is_learner = *status == api::Error::NotSupportedForLearner.into();
        is_transient(status) && (!is_learner || self.stream_client.endpoints().len() > 1)
    }

    /// Polls the upstream connections at this interval, and returns the status for clients once all
    /// are down.
    pub(super) async fn outage(&self, interval: Duration) -> Status {
        let reason = wait_for_outage(&self.unary_client, interval).await;
        Status::new(Code::Unavailable, format!("grpc-proxy: no member is reachable: {reason}"))
    }
}

/// Whether another member, or the same one later, may serve a stream that ended with this status.
pub(super) fn is_transient(status: &Status) -> bool {
    matches!(status.code, Code::Unavailable | Code::Canceled)
        || *status == api::Error::NotSupportedForLearner.into()
}

fn client_config(input: &Input, endpoints: Vec<String>) -> Config {
    let size = |name| usize::try_from(input.int(name)).ok().filter(|bytes| *bytes > 0);
    let mut config = Config::new(endpoints)
        .retries(ATTEMPTS_MAX, RETRY_BACKOFF)
        .reconnect_wait(RETRY_BACKOFF, RECONNECT_BACKOFF_MAX)
        .send_bytes_max(size("max-send-bytes").unwrap_or(client::SEND_BYTES_MAX))
        .receive_bytes_max(size("max-recv-bytes").unwrap_or(client::RECEIVE_BYTES_MAX));
    if let Some(time) = flags::duration(input, "dial-keepalive-time") {
        let timeout = flags::duration(input, "dial-keepalive-timeout");
        config = config
            .keep_alive(time.max(PING_INTERVAL_MIN), timeout.unwrap_or(PING_TIMEOUT_FOR_ZERO));
    }
    if input.bool("permit-without-stream") { config.keep_alive_while_idle() } else { config }
}

async fn sync_endpoints(unary_client: Client, stream_client: Client, interval: Duration) {
    let sync = async || {
        let before = unary_client.endpoints();
        unary_client.with_timeout(SYNC_TIMEOUT).sync().await?;
        let after = unary_client.endpoints();
        stream_client.set_endpoints(&after)?;
        if after != before {
            info!(endpoints = ?List::new(after), "updated the endpoints");
        }
        Ok(())
    };
    sync_regularly(interval, sync).await;
}

/// An update that fails, for example during an election, is retried without waiting for a whole
/// interval.
async fn sync_regularly(interval: Duration, sync: impl AsyncFn() -> client::Result<()>) {
    loop {
        sleep(interval).await;
        while let Err(error) = sync().await {
            warn!(%error, "failed to update the endpoints");
            sleep(interval.min(SYNC_RETRY_BACKOFF)).await;
        }
    }
}

async fn report_outages(client: Client) {
    loop {
        let error = wait_for_outage(&client, REPORT_INTERVAL).await;
        warn!(error, "no member is reachable; check --endpoints and the flags for TLS");
    }
}

async fn wait_for_outage(client: &Client, interval: Duration) -> String {
    loop {
        sleep(interval).await;
        if let Some(reason) = relay::connection_error(client) {
            return reason;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use tokio::time::{Instant, timeout};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_failed_update_of_the_endpoints_is_repeated_soon() {
        let start = Instant::now();
        let attempts = RefCell::new(Vec::new());
        let sync = async || {
            attempts.borrow_mut().push(start.elapsed().as_secs());
            let fails = attempts.borrow().len() < 3;
            if fails { Err(client::Error::Etcd(api::Error::NoLeader)) } else { Ok(()) }
        };
        let interval = Duration::from_secs(1000);
        timeout(3 * interval, sync_regularly(interval, sync)).await.expect_err("it never ends");
        assert_eq!(attempts.take(), [1000, 1005, 1010, 2010]);
    }
}
