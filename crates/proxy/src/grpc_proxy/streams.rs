//! The streaming methods other than Watch: lease keep-alives, election observers, and snapshots.
//!
//! DIFF(etcd): an observer is served with its token. etcd's proxy ends its stream whenever
//! authentication is on.

use std::collections::VecDeque;
use std::time::Duration;

use api::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse};
use api::mvccpb::KeyValue;
use api::request::decode_lease_keep_alive;
use api::service::Rpc;
use api::v3electionpb::LeaderResponse;
use api::{Error, Status};
use bytes::Bytes;
use client::relay::Stream;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

use super::call::{Call, NOT_READING, decode, encode};
use super::connection_state::MemoryReservation;
use super::members::{MemberClients, RETRY_BACKOFF};
use super::namespace;

/// The memory of a keep-alive until it completes. It counts as part of its stream's request.
const KEEP_ALIVE_BYTES: usize = 128;
/// A stream's keep-alives are throttled while those in flight hold this much memory.
const KEEP_ALIVES_BYTES_MAX: usize = 8 << 20;
/// The maximum number of concurrent snapshots. Each has its own connection to a member, with
/// megabytes of buffers.
const SNAPSHOTS_MAX: usize = 16;
/// The timeout for a snapshot client that has stopped reading.
const SNAPSHOT_STALL_MAX: Duration = Duration::from_secs(60);
/// An observer's stream that lasts this long was not rejected at once.
const HEALTHY_DURATION_MIN: Duration = Duration::from_secs(1);
/// The longest that a rejection takes. A member gives up on a request after 7 seconds by default.
const REJECTION_TIME_MAX: Duration = Duration::from_secs(10);

/// Decides whether a stream that a member has closed fails over to another member.
struct Failover<'a> {
    members: &'a MemberClients,
    /// How many members in a row had no leader.
    no_leader_count: usize,
}

impl Failover<'_> {
    /// Waits before the next attempt, or returns the status for the client.
    async fn back_off(&mut self, status: Status) -> Result<(), Status> {
        self.no_leader_count += usize::from(status == Error::NoLeader.into());
        if !self.members.may_resume(&status)
            || self.no_leader_count > self.members.failover_attempts_max()
        {
            return Err(status);
        }
        sleep(RETRY_BACKOFF).await;
        Ok(())
    }
}

/// The next response of a stream that only ends when its member stops.
pub(super) async fn next_response(stream: &mut Stream) -> Result<Bytes, Status> {
    stream.next().await?.ok_or(Error::Stopped.into())
}

/// Forwards keep-alives as they come. Those that a member has left unanswered are sent to the next.
///
/// Backpressure applies to requests but not to responses, because unread responses would block the
/// other streams to that member.
pub(super) async fn keep_alive(members: &MemberClients, call: &Call) -> Result<(), Status> {
    let relay = members.for_streams(&call.caller);
    let mut failover = Failover { members, no_leader_count: 0 };
    let mut stream: Option<Stream> = None;
    let mut in_flight: VecDeque<(i64, MemoryReservation<'_>)> = VecDeque::new();
    let mut has_requests = true;
    while has_requests || !in_flight.is_empty() {
        if stream.is_none() && !in_flight.is_empty() {
            let requests: Vec<Bytes> =
                in_flight.iter().map(|(id, _)| keep_alive_request(*id)).collect();
            match relay.stream(Rpc::LeaseKeepAlive, requests).await {
                Ok(opened) => stream = Some(opened),
                Err(status) => failover.back_off(status).await?,
            }
            continue;
        }
        let takes_requests =
            has_requests && in_flight.len() * KEEP_ALIVE_BYTES < KEEP_ALIVES_BYTES_MAX;
        tokio::select! {
            biased;
            Some(response) = next_if_open(stream.as_mut()), if !in_flight.is_empty() => match response {
                Ok(response) => {
                    failover.no_leader_count = 0;
                    call.send(&response)?;
                    let LeaseKeepAliveResponse { id, .. } = decode(response)?;
                    if let Some(index) = in_flight.iter().position(|(pending_id, _)| *pending_id == id) {
                        in_flight.remove(index);
                    }
                }
                Err(status) => {
                    stream = None;
                    failover.back_off(status).await?;
                }
            },
            requests = requests_when_writable(call), if takes_requests => {
                let requests = requests?;
                has_requests = !requests.is_empty();
                for request in requests {
                    let id = decode_lease_keep_alive(&request)?;
                    in_flight.push_back((id, call.reserve_memory(KEEP_ALIVE_BYTES)?));
                    if let Some(stream) = &stream {
                        stream.send(keep_alive_request(id));
                    }
                }
            }
        }
        if in_flight.is_empty() {
            in_flight.shrink_to(1);
        }
    }
    Ok(())
}

fn keep_alive_request(id: i64) -> Bytes {
    encode(&LeaseKeepAliveRequest { id })
}

async fn next_if_open(stream: Option<&mut Stream>) -> Option<Result<Bytes, Status>> {
    Some(next_response(stream?).await)
}

async fn requests_when_writable(call: &Call) -> Result<Vec<Bytes>, Status> {
    call.writable().await;
    call.requests().await
}

/// Forwards the proclamations of an election. It does not wait for the client, because unread
/// responses would block the other streams to that member.
///
/// A member ends this stream with OK after any error: when it rejects the client, but also when it
/// stops. So the stream is opened again only if it had been working, and otherwise ends as it did
/// at the member.
pub(super) async fn observe(members: &MemberClients, call: &Call) -> Result<(), Status> {
    let relay = members.for_streams(&call.caller);
    let request = namespace::add(&members.namespace, Rpc::ElectionObserve, call.request().await?)?;
    let _copy = call.reserve_memory(request.len())?;
    let mut failover = Failover { members, no_leader_count: 0 };
    let mut last_leader: Option<KeyValue> = None;
    let mut was_closed = false;
    loop {
        let mut started_at = Instant::now();
        let mut has_responded = false;
        let mut has_updates = false;
        let stream_result = match relay.stream(Rpc::ElectionObserve, [request.clone()]).await {
            Ok(mut stream) => loop {
                let response = match stream.next().await {
                    Ok(Some(response)) => response,
                    stream_result => break stream_result.map(drop),
                };
                failover.no_leader_count = 0;
                if !std::mem::replace(&mut has_responded, true) {
                    // The round trip to the member is not part of the time for which the stream has
                    // worked.
                    started_at = Instant::now();
                }
                // A new stream begins with the current leader, which the client may know already.
                let LeaderResponse { kv, .. } = decode(response.clone())?;
                if kv != last_leader {
                    call.send(&namespace::strip(
                        &members.namespace,
                        Rpc::ElectionObserve,
                        response,
                    )?)?;
                    last_leader = kv;
                    has_updates = true;
                }
            },
            Err(status) => Err(status),
        };
        let was_healthy =
            has_updates || was_long_lived(started_at.elapsed(), has_responded, was_closed);
        was_closed = stream_result.is_ok();
        match stream_result {
            Ok(()) if was_healthy => sleep(RETRY_BACKOFF).await,
            Ok(()) => return Ok(()),
            Err(status) => failover.back_off(status).await?,
        }
    }
}

/// Whether an `Observe` stream without updates was healthy. An election without a leader produces
/// no responses, but neither does a slow rejection. So an idle stream short enough to be a
/// rejection does not count if the previous stream was also closed (`was_closed`).
fn was_long_lived(time: Duration, has_responded: bool, was_closed: bool) -> bool {
    time >= if has_responded || !was_closed { HEALTHY_DURATION_MIN } else { REJECTION_TIME_MAX }
}

/// Limits the snapshots in progress.
pub(super) struct SnapshotLimiter(Semaphore);

impl SnapshotLimiter {
    pub(super) fn new() -> Self {
        Self(Semaphore::new(SNAPSHOTS_MAX))
    }

    /// Forwards a snapshot as fast as the client reads. It can't continue at another member, whose
    /// file differs.
    pub(super) async fn serve(&self, members: &MemberClients, call: &Call) -> Result<(), Status> {
        let relay = members.for_streams(&call.caller);
        let request = call.request().await?;
        let _copy = call.reserve_memory(request.len())?;
        // The semaphore is never closed.
        let _permit = self.0.acquire().await;
        let mut stream = relay.download(Rpc::MaintenanceSnapshot, request).await?;
        while let Some(response) = stream.next().await? {
            dial::timeout_awake(SNAPSHOT_STALL_MAX, call.writable())
                .await
                .map_err(|_| NOT_READING)?;
            call.send(&response)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_idle_observer_outlasts_many_stops_but_not_many_rejections() {
        let timeout = Duration::from_secs(7);
        let hour = Duration::from_secs(3600);
        assert!(was_long_lived(hour, false, true));
        assert!(was_long_lived(timeout, false, false));
        assert!(!was_long_lived(timeout, false, true));
        assert!(!was_long_lived(Duration::ZERO, false, false));
    }
}
