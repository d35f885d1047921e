//! Batches lease keep-alives into one request to `/leases`. DIFF(etcd): etcd sends a request for
//! each lease.
//!
//! The body is etcd's `LeaseKeepAliveRequest` once for each lease, and the header [`BATCH_HEADER`]
//! says so. In protobuf the last value of a field wins, so a member that does not know the header
//! renews the last lease, and responds as usual. A member that knows it echoes it, and sends a
//! record for each lease as soon as it has the result, so a slow keep-alive delays no other.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use api::etcdserverpb::LeaseKeepAliveResponse;
use api::http::PeerEndpoint;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use http::{HeaderName, HeaderValue, Method, Response};
use hyper::body::Incoming;
use prost::Message as _;
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;

use crate::body::OutBody;
use crate::client::{Answer, Call};
use crate::connections::Connections;
use crate::event::{LeaseRefusal, Owner, Request};
use crate::incoming::next_chunk;
use crate::io::with_timeout;
use crate::response::HttpResponse;
use crate::url::PeerUrl;

/// The maximum number of leases in one request.
pub const KEEP_ALIVES_PER_REQUEST_MAX: usize = 1024;

/// The header that marks a batched request and its response.
pub(crate) const BATCH_HEADER: HeaderName = HeaderName::from_static("x-quorate-renewals");
pub(crate) const BATCH_HEADER_VALUE: HeaderValue = HeaderValue::from_static("1");

/// A record has the position of the lease in the request in two bytes, and the new TTL in eight,
/// both big-endian.
const RECORD_BYTES: usize = 10;
/// In place of a TTL: the lease does not exist.
const NOT_FOUND: i64 = -1;
/// In place of a TTL: the member can't renew the lease now.
const REJECTED: i64 = -2;
/// In place of a TTL: [`LeaseRefusal::OutdatedUsers`].
const OUTDATED_USERS: i64 = -3;

/// The body of a request.
#[derive(prost::Message)]
pub(crate) struct LeaseIds {
    #[prost(int64, repeated, packed = "false", tag = "1")]
    pub(crate) ids: Vec<i64>,
    /// The `auth_epoch` of each [`Request::LeaseRenew`], or 0 for none. The list may end early.
    /// etcd ignores this field.
    #[prost(uint64, repeated, tag = "100")]
    auth_epochs: Vec<u64>,
}

/// The leader's definitive response to a keep-alive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Renewed {
    /// The position of the lease in the request.
    pub position: usize,
    /// The new TTL in seconds; `None` if the lease was not renewed.
    pub ttl: Option<i64>,
    /// Whether that is because of [`LeaseRefusal::OutdatedUsers`], and not for a missing lease.
    pub has_outdated_users: bool,
}

/// How many leases a member renews with one request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeasesPerRequest {
    /// Only the last one, as etcd does.
    One,
    /// All of them.
    Many,
}

impl Connections {
    /// Sends the leader at `url` keep-alives for up to [`KEEP_ALIVES_PER_REQUEST_MAX`] leases.
    /// `on_responses` gets the responses as they arrive. A lease that has none in the end may or
    /// may not be renewed. `auth_epochs` has the `auth_epoch` of each [`Request::LeaseRenew`], or 0
    /// for none, and may end early.
    ///
    /// # Errors
    /// If the member is unreachable, rejects the request as a whole, or has not finished within
    /// `timeout`.
    pub async fn renew(
        &self,
        url: PeerUrl,
        ids: &[i64],
        auth_epochs: Vec<u64>,
        timeout: Duration,
        mut on_responses: impl FnMut(Vec<Renewed>),
    ) -> io::Result<LeasesPerRequest> {
        let content = LeaseIds { ids: ids.to_vec(), auth_epochs }.encode_to_vec();
        let call = Call {
            method: Method::POST,
            headers: vec![(BATCH_HEADER, BATCH_HEADER_VALUE)],
            content: Some(("application/protobuf", content.into())),
            ..Call::get(url, PeerEndpoint::LeaseRenew.path(), timeout)
        };
        with_timeout(timeout, async {
            let (checked_out, response) = self.start_request(&call).await?;
            if response.status() == 200 && response.headers().contains_key(BATCH_HEADER) {
                read_records(response.into_body(), ids.len(), on_responses).await?;
                checked_out.release();
                return Ok(LeasesPerRequest::Many);
            }
            let single_response = call.read_response(response).await?;
            checked_out.release();
            on_responses(vec![parse_unbatched_response(&single_response, ids)?]);
            Ok(LeasesPerRequest::One)
        })
        .await
    }
}

/// Reads etcd's response, which is about the last of `ids`.
fn parse_unbatched_response(http_response: &Answer, ids: &[i64]) -> io::Result<Renewed> {
    let position = ids.len().saturating_sub(1);
    match http_response.status {
        404 => Ok(Renewed { position, ttl: None, has_outdated_users: false }),
        200 => {
            let response = LeaseKeepAliveResponse::decode(&*http_response.body)?;
            if ids.last() != Some(&response.id) {
                return Err(io::Error::other("the answer is about another lease"));
            }
            Ok(Renewed { position, ttl: Some(response.ttl), has_outdated_users: false })
        }
        status => Err(io::Error::other(format!("status {status}"))),
    }
}

/// Reads the records of a response about `count` leases.
async fn read_records(
    mut body: Incoming,
    count: usize,
    mut on_responses: impl FnMut(Vec<Renewed>),
) -> io::Result<()> {
    let mut buffer = BytesMut::new();
    let mut bytes_left = count * RECORD_BYTES;
    while let Some(chunk) = next_chunk(&mut body).await? {
        let too_long = || io::Error::other("more answers than leases");
        bytes_left = bytes_left.checked_sub(chunk.len()).ok_or_else(too_long)?;
        buffer.extend_from_slice(&chunk);
        let mut responses = Vec::with_capacity(buffer.len() / RECORD_BYTES);
        while buffer.len() >= RECORD_BYTES {
            let position = usize::from(buffer.get_u16());
            if position >= count {
                return Err(io::Error::other("the answer is about another lease"));
            }
            let (ttl, has_outdated_users) = match buffer.get_i64() {
                NOT_FOUND => (None, false),
                OUTDATED_USERS => (None, true),
                ttl @ 0.. => (Some(ttl), false),
                _ => continue,
            };
            responses.push(Renewed { position, ttl, has_outdated_users });
        }
        if !responses.is_empty() {
            on_responses(responses);
        }
    }
    Ok(())
}

/// The pending keep-alives of a request, with their positions.
#[derive(Debug)]
pub(crate) struct KeepAliveBody(Vec<(u16, oneshot::Receiver<Result<i64, LeaseRefusal>>)>);

impl KeepAliveBody {
    /// The records of all keep-alives that have completed since the last call; `None` after the
    /// last.
    pub(crate) fn poll_chunk(&mut self, cx: &mut Context<'_>) -> Poll<Option<Bytes>> {
        if self.0.is_empty() {
            return Poll::Ready(None);
        }
        let mut records = BytesMut::new();
        self.0.retain_mut(|(position, reply)| {
            // Polling uses up the task's budget, which would cut the response into many small
            // chunks.
            let result = match reply.try_recv() {
                Err(TryRecvError::Empty) => match Pin::new(reply).poll(cx) {
                    Poll::Ready(result) => result.ok(),
                    Poll::Pending => return true,
                },
                result => result.ok(),
            };
            records.put_u16(*position);
            records.put_i64(match result {
                Some(Ok(ttl)) => ttl,
                Some(Err(LeaseRefusal::NotFound)) => NOT_FOUND,
                Some(Err(LeaseRefusal::OutdatedUsers)) => OUTDATED_USERS,
                _ => REJECTED,
            });
            false
        });
        if records.is_empty() { Poll::Pending } else { Poll::Ready(Some(records.freeze())) }
    }
}

/// Passes the keep-alives to the owner, and returns the response as soon as it has a record.
pub(crate) async fn serve(owner: &dyn Owner, leases: LeaseIds) -> HttpResponse {
    let LeaseIds { ids, auth_epochs } = leases;
    let start = |(id, position): (i64, u16)| {
        let auth_epoch = auth_epochs.get(usize::from(position)).copied().filter(|epoch| *epoch > 0);
        let (reply, receiver) = oneshot::channel();
        owner.request(Request::LeaseRenew { id, auth_epoch, reply });
        (position, receiver)
    };
    let mut pending = KeepAliveBody(ids.into_iter().zip(0..=u16::MAX).map(start).collect());
    let first_chunk = std::future::poll_fn(|cx| pending.poll_chunk(cx)).await;
    let body = if pending.0.is_empty() {
        OutBody::Full(first_chunk)
    } else {
        OutBody::KeepAlives(first_chunk, pending)
    };
    let mut response = Response::new(body);
    response.headers_mut().insert(BATCH_HEADER, BATCH_HEADER_VALUE);
    response
}
