//! Runs one burst on one cluster.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use api::etcdserverpb::watch_request::RequestUnion;
use api::range::prefix_end;
use api::service::Rpc;
use api::v3lockpb::{LockRequest, LockResponse, UnlockRequest};
use futures_util::StreamExt as _;
use futures_util::future::{join_all, try_join_all};
use futures_util::stream::FuturesUnordered;
use harness::grpc::lock_request;
use tokio::time::sleep;

use crate::Result;
use crate::client::{Client, block_on};
use crate::story::{Burst, Call, GRANTS_PER_SECOND, Kind, LARGE_BYTES, LEASES_PER_STREAM, Route};
use crate::twin::{LONG_LEASE, LONG_TTL_SECONDS, ROOT, Twin};

const SMALL_BYTES: usize = 256;
/// A lease is renewed this many times in its TTL, as by clientv3. So it would have ended before the
/// last of as many keep-alives.
const KEEP_ALIVES_PER_TTL: u32 = 3;

/// Returns how long the burst has taken, or what was not served.
pub(crate) fn run_burst(burst: Burst, twin: &Twin) -> Result<Duration> {
    block_on(async {
        let connections = (0..burst.connections).map(|_| twin.connect(burst.route, burst.member));
        let burst_run = BurstRun {
            burst,
            clients: try_join_all(connections).await?,
            first_id: twin.fresh_ids(),
            ttl_seconds: twin.cell.ttl_seconds(),
        };
        burst_run.prepare(twin).await.map_err(|reason| format!("in the preparation, {reason}"))?;
        let started_at = Instant::now();
        let result = burst_run.run().await.map(|()| started_at.elapsed());
        if burst.kind == Kind::Calls(Call::Authenticate) {
            twin.connect_as_root(burst.member).await?.send(Rpc::AuthDisable, &()).await?;
        }
        result
    })
}

/// The calls, streams and leases of a burst are numbered from 0.
struct BurstRun {
    burst: Burst,
    clients: Vec<Client>,
    first_id: i64,
    ttl_seconds: u64,
}

impl BurstRun {
    fn client(&self, number: usize) -> &Client {
        &self.clients[number % self.clients.len()]
    }

    fn id(&self, number: usize) -> i64 {
        self.first_id + number as i64
    }

    async fn prepare(&self, twin: &Twin) -> Result {
        let client = twin.connect(Route::Direct, self.burst.member).await?;
        match self.burst.kind {
            Kind::Calls(Call::TimeToLive | Call::Revocation) => {
                all(self.burst.count, |number| client.grant(self.id(number), LONG_TTL_SECONDS))
                    .await
            }
            Kind::Calls(Call::Authenticate) => client.send(Rpc::AuthEnable, &()).await,
            _ => Ok(()),
        }
    }

    async fn run(&self) -> Result {
        let Burst { kind, count, connections, .. } = self.burst;
        match kind {
            Kind::Calls(call) => all(count, |number| self.call(call, number)).await,
            Kind::Watchers => all(connections, |number| self.watch(number)).await,
            Kind::OneStream => self.keep_leases(0, 1).await,
            Kind::ManyStreams => {
                let streams = count.div_ceil(LEASES_PER_STREAM);
                all(streams, |number| self.keep_leases(number, streams)).await
            }
        }
    }

    async fn call(&self, call: Call, number: usize) -> Result {
        let client = self.client(number);
        let id = self.id(number);
        let name = format!("{id}/");
        match call {
            Call::Put => client.put(name, SMALL_BYTES).await.map(drop),
            Call::LargePut => client.put(name, LARGE_BYTES).await.map(drop),
            Call::Range => client.get(name).await,
            Call::Transaction | Call::Lock => {
                let mut request = lock_request(&name, LONG_LEASE);
                if call == Call::Transaction {
                    // Without its read of the prefix, the request only creates a key.
                    request.success.truncate(1);
                    request.failure.truncate(1);
                }
                let response: pb::TxnResponse = client.call(Rpc::KvTxn, &request).await?;
                ensure(response.succeeded, "a new key exists already")
            }
            Call::LockService => {
                let request = LockRequest { name: name.into(), lease: LONG_LEASE };
                let response: LockResponse = client.call(Rpc::Lock, &request).await?;
                client.send(Rpc::LockUnlock, &UnlockRequest { key: response.key }).await
            }
            Call::Deletion => {
                let range_end = prefix_end(name.as_bytes());
                let request =
                    pb::DeleteRangeRequest { key: name.into(), range_end, prev_kv: false };
                client.send(Rpc::KvDeleteRange, &request).await
            }
            Call::Grant => client.grant(id, LONG_TTL_SECONDS).await,
            Call::TimeToLive => {
                let request = pb::LeaseTimeToLiveRequest { id, keys: false };
                let response: pb::LeaseTimeToLiveResponse =
                    client.call(Rpc::LeaseTimeToLive, &request).await?;
                ensure(response.ttl > 0, "a lease is lost")
            }
            Call::Revocation => client.send(Rpc::LeaseRevoke, &pb::LeaseRevokeRequest { id }).await,
            Call::Compaction => {
                let revision = client.put(name, SMALL_BYTES).await?;
                let request = pb::CompactionRequest { revision, physical: false };
                match client.send(Rpc::KvCompact, &request).await {
                    // The compaction of another client has come first.
                    Err(reason) if reason.contains("has been compacted") => Ok(()),
                    other => other,
                }
            }
            Call::Status => {
                client.send(Rpc::MaintenanceStatus, &()).await?;
                let request = pb::MemberListRequest { linearizable: true };
                client.send(Rpc::ClusterMemberList, &request).await
            }
            Call::Authenticate => {
                let request =
                    pb::AuthenticateRequest { name: ROOT.to_owned(), password: ROOT.to_owned() };
                client.send(Rpc::Authenticate, &request).await
            }
        }
    }

    /// Opens the watchers of one connection, and waits until each has had an event. Their ranges
    /// differ, so a proxy cannot serve them with one watch.
    async fn watch(&self, number: usize) -> Result {
        let client = self.client(number);
        let count = self.burst.count.div_ceil(self.burst.connections);
        let prefix = format!("{}/", self.id(number));
        let mut stream = client.stream(Rpc::Watch).await?;
        for watcher in 0..count {
            let create = pb::WatchCreateRequest {
                key: format!("{prefix}{watcher}").into(),
                range_end: prefix_end(prefix.as_bytes()),
                ..Default::default()
            };
            let request_union = Some(RequestUnion::CreateRequest(create));
            stream.send(&pb::WatchRequest { request_union }, false)?;
        }
        for _ in 0..count {
            let response: pb::WatchResponse = stream.next().await?;
            ensure(response.created && !response.canceled, "a watcher is refused")?;
        }
        client.put(format!("{prefix}last"), SMALL_BYTES).await?;
        for _ in 0..count {
            let response: pb::WatchResponse = stream.next().await?;
            ensure(response.events.len() == 1, "a watcher has not had its event")?;
        }
        Ok(())
    }

    /// Grants the leases of one of `streams` streams, and renews them until they have outlived
    /// their TTL.
    async fn keep_leases(&self, number: usize, streams: usize) -> Result {
        let client = self.client(number);
        let mut stream = client.stream(Rpc::LeaseKeepAlive).await?;
        let ids = (number..self.burst.count).step_by(streams).map(|lease| self.id(lease));
        let mut remaining: HashMap<i64, u32> = ids.map(|id| (id, KEEP_ALIVES_PER_TTL)).collect();
        let mut waits: FuturesUnordered<_> =
            remaining.keys().map(|id| self.until_due(client, *id, true)).collect();
        while !remaining.is_empty() {
            tokio::select! {
                Some(due) = waits.next() => {
                    stream.send(&pb::LeaseKeepAliveRequest { id: due? }, false)?;
                }
                response = stream.next() => {
                    let pb::LeaseKeepAliveResponse { id, ttl, .. } = response?;
                    ensure(ttl > 0, "a lease is lost")?;
                    let keep_alives = remaining.remove(&id).ok_or("an answer has no renewal")? - 1;
                    if keep_alives > 0 {
                        remaining.insert(id, keep_alives);
                        waits.push(self.until_due(client, id, false));
                    }
                }
            }
        }
        Ok(())
    }

    /// Waits until a lease is to be renewed, and returns its ID. A new lease is granted first, when
    /// its time has come.
    async fn until_due(&self, client: &Client, id: i64, is_new: bool) -> Result<i64> {
        if is_new {
            let seconds = (id - self.first_id) as f64 / GRANTS_PER_SECOND as f64;
            sleep(Duration::from_secs_f64(seconds)).await;
            client.grant(id, self.ttl_seconds).await?;
        }
        sleep(Duration::from_secs(self.ttl_seconds) / KEEP_ALIVES_PER_TTL).await;
        Ok(id)
    }
}

/// Runs `count` clients at the same time, until all have ended.
async fn all<F: Future<Output = Result>>(count: usize, client: impl Fn(usize) -> F) -> Result {
    let results = join_all((0..count).map(client)).await;
    let failures: Vec<String> = results.into_iter().filter_map(Result::err).collect();
    match failures.first() {
        Some(first) => Err(format!("{} of {count} clients fail: {first}", failures.len())),
        None => Ok(()),
    }
}

fn ensure(condition: bool, message: &str) -> Result {
    if condition { Ok(()) } else { Err(message.to_owned()) }
}
