//! Batches `LeaseTimeToLive` queries into one request to `/leases/internal`. DIFF(etcd): etcd sends
//! a request for each lease.
//!
//! The body is etcd's `LeaseInternalRequest` once for each lease, and the header [`BATCH_HEADER`]
//! says so. Protobuf merges them into the last one, so a member that does not know the header
//! responds to that as usual. A member that knows it echoes it, and sends a record for each lease
//! as soon as it has a definitive response.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use api::etcdserverpb::{LeaseTimeToLiveResponse, ResponseHeader};
use api::http::PeerEndpoint;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use http::{HeaderName, Method, Response};
use hyper::body::Incoming;
use prost::Message as _;
use tokio::sync::{Semaphore, mpsc, oneshot};

use crate::body::OutBody;
use crate::client::Call;
use crate::connections::Connections;
use crate::event::{LeaseRefusal, LeaseTtl, Owner, Request};
use crate::incoming::next_chunk;
use crate::io::with_timeout;
use crate::keep_alive_batch::{BATCH_HEADER_VALUE, LeasesPerRequest};
use crate::response::HttpResponse;
use crate::url::PeerUrl;

/// The header that marks a batched request and its response.
pub(crate) const BATCH_HEADER: HeaderName = HeaderName::from_static("x-quorate-times-to-live");

/// A record begins with the position of the lease in the request in two bytes, and a length in
/// four, both big-endian. Then a [`Record`] follows.
const RECORD_HEADER_BYTES: usize = 6;
/// The largest response about one lease, which may have all its keys.
const RESPONSE_BYTES_MAX: usize = 512 << 20;
/// The maximum number of key lists that one request reads concurrently. The same number may be
/// queued for the connection.
const KEY_LISTS_MAX: usize = 32;

/// The body of a request.
#[derive(prost::Message)]
pub(crate) struct TtlRequests {
    #[prost(message, repeated, tag = "1")]
    pub(crate) requests: Vec<TtlRequest>,
    /// Whether the records should have [`Record::users_changed_at`]. etcd ignores this field.
    #[prost(bool, tag = "100")]
    wants_users: bool,
}

/// etcd's `LeaseInternalResponse`, with a further field.
#[derive(prost::Message)]
struct Record {
    /// `None` if the lease does not exist.
    #[prost(message, optional, tag = "1")]
    lease: Option<LeaseTimeToLiveResponse>,
    /// See [`Owner::users_changed_at`].
    #[prost(uint64, optional, tag = "100")]
    users_changed_at: Option<u64>,
}

/// etcd's `LeaseTimeToLiveRequest`. Zeros are sent too, so that they replace the values of the
/// preceding queries.
#[derive(Clone, Copy, prost::Message)]
pub(crate) struct TtlRequest {
    #[prost(int64, required, tag = "1")]
    id: i64,
    #[prost(bool, required, tag = "2")]
    keys: bool,
}

impl Connections {
    /// Queries the leader at `url` for the TTLs of up to
    /// [`KEEP_ALIVES_PER_REQUEST_MAX`](crate::KEEP_ALIVES_PER_REQUEST_MAX) leases, each with
    /// whether its keys are requested. `on_response` gets the position and the response of each
    /// lease as that arrives, which is `None` if the lease does not exist, and the leader's
    /// [`Owner::users_changed_at`]. A lease may have no response in the end.
    ///
    /// # Errors
    /// If the member is unreachable, rejects the request as a whole, or has not finished within
    /// `timeout`.
    pub async fn times_to_live(
        &self,
        url: PeerUrl,
        leases: &[(i64, bool)],
        timeout: Duration,
        mut on_response: impl FnMut(usize, Option<LeaseTtl>, Option<u64>),
    ) -> io::Result<LeasesPerRequest> {
        let requests = leases.iter().map(|&(id, keys)| TtlRequest { id, keys }).collect();
        let call = Call {
            method: Method::POST,
            headers: vec![(BATCH_HEADER, BATCH_HEADER_VALUE)],
            content: Some((
                "application/protobuf",
                TtlRequests { requests, wants_users: true }.encode_to_vec().into(),
            )),
            answer_bytes_max: RESPONSE_BYTES_MAX,
            ..Call::get(url, PeerEndpoint::LeaseTimeToLive.path(), timeout)
        };
        with_timeout(timeout, async {
            let (checked_out, response) = self.start_request(&call).await?;
            if response.status() == 200 && response.headers().contains_key(BATCH_HEADER) {
                read_records(response.into_body(), leases, on_response).await?;
                checked_out.release();
                return Ok(LeasesPerRequest::Many);
            }
            let single_response = call.read_response(response).await?;
            checked_out.release();
            let position = leases.len().saturating_sub(1);
            let lease = match single_response.status {
                200 => {
                    let lease = Record::decode(single_response.body)?.lease;
                    Some(read_lease(lease, leases.get(position).map(|(id, _)| *id))?)
                }
                404 => None,
                status => return Err(io::Error::other(format!("status {status}"))),
            };
            on_response(position, lease, None);
            Ok(LeasesPerRequest::One)
        })
        .await
    }
}

/// Reads etcd's response to a query.
fn read_lease(
    lease: Option<LeaseTimeToLiveResponse>,
    requested_id: Option<i64>,
) -> io::Result<LeaseTtl> {
    let Some(LeaseTimeToLiveResponse { ttl, granted_ttl, keys, .. }) =
        lease.filter(|lease| requested_id == Some(lease.id))
    else {
        return Err(io::Error::other("the answer is about another lease"));
    };
    Ok(LeaseTtl { ttl, granted_ttl, keys: keys.iter().map(|key| key.to_vec()).collect() })
}

/// Reads the records of a response.
async fn read_records(
    mut body: Incoming,
    leases: &[(i64, bool)],
    mut on_response: impl FnMut(usize, Option<LeaseTtl>, Option<u64>),
) -> io::Result<()> {
    let mut buffer = BytesMut::new();
    let mut is_pending = vec![true; leases.len()];
    while let Some(chunk) = next_chunk(&mut body).await? {
        buffer.extend_from_slice(&chunk);
        while let Some(mut head) = buffer.get(..RECORD_HEADER_BYTES) {
            let position = usize::from(head.get_u16());
            let length = head.get_u32() as usize;
            if is_pending.get(position) != Some(&true) || length > RESPONSE_BYTES_MAX {
                return Err(io::Error::other("the answer has an invalid record"));
            }
            if buffer.len() < RECORD_HEADER_BYTES + length {
                break;
            }
            is_pending[position] = false;
            buffer.advance(RECORD_HEADER_BYTES);
            let Record { lease, users_changed_at } =
                Record::decode(buffer.split_to(length).freeze())?;
            let requested_id = leases.get(position).map(|(id, _)| *id);
            let lease = if lease.is_some() { Some(read_lease(lease, requested_id)?) } else { None };
            on_response(position, lease, users_changed_at);
        }
    }
    Ok(())
}

/// What the tasks of one request share. The response ends when the last of them has dropped it.
struct Responder {
    owner: Arc<dyn Owner>,
    records: mpsc::Sender<io::Result<Bytes>>,
    key_list_permits: Semaphore,
    /// Whether more lists of keys are requested than may be read at once.
    is_oversubscribed: bool,
    wants_users: bool,
}

impl Responder {
    async fn respond(
        self: Arc<Self>,
        position: u16,
        TtlRequest { id, keys }: TtlRequest,
    ) -> Option<()> {
        // A query for a missing lease waits for a quorum. Query without keys first, so that it
        // holds no permit while it waits.
        let queries_without_keys = !keys || self.is_oversubscribed;
        let mut lease =
            if queries_without_keys { self.query_owner(id, false).await? } else { None };
        let reads_keys = keys && (lease.is_some() || !queries_without_keys);
        let _permit = if reads_keys { self.key_list_permits.acquire().await.ok() } else { None };
        if self.records.is_closed() {
            return None;
        }
        if reads_keys {
            lease = self.query_owner(id, true).await?;
        }
        let users_changed_at = self.owner.users_changed_at().filter(|_| self.wants_users);
        let lease = lease.map(|lease| lease_message(id, lease));
        let encoded = Record { lease, users_changed_at }.encode_to_vec();
        let mut record = BytesMut::with_capacity(RECORD_HEADER_BYTES + encoded.len());
        record.put_u16(position);
        record.put_u32(encoded.len().try_into().ok()?);
        record.put_slice(&encoded);
        self.records.send(Ok(record.freeze())).await.ok()
    }

    /// `Some(None)` if the lease does not exist, and `None` if the owner has no definitive
    /// response.
    async fn query_owner(&self, id: i64, keys: bool) -> Option<Option<LeaseTtl>> {
        let (reply, receiver) = oneshot::channel();
        self.owner.request(Request::LeaseTimeToLive { id, keys, reply });
        match receiver.await.ok()? {
            Ok(lease) => Some(Some(lease)),
            Err(LeaseRefusal::NotFound) => Some(None),
            Err(_) => None,
        }
    }
}

/// Queries the owner about the leases, and returns the response, whose records follow.
pub(crate) fn serve(owner: &Arc<dyn Owner>, body: TtlRequests) -> HttpResponse {
    let TtlRequests { requests: ttl_requests, wants_users } = body;
    let (records, body) = mpsc::channel(KEY_LISTS_MAX);
    let responder = Arc::new(Responder {
        owner: Arc::clone(owner),
        records,
        key_list_permits: Semaphore::new(KEY_LISTS_MAX),
        is_oversubscribed: ttl_requests.iter().filter(|request| request.keys).count()
            > KEY_LISTS_MAX,
        wants_users,
    });
    for (request, position) in ttl_requests.into_iter().zip(0..=u16::MAX) {
        tokio::spawn(Arc::clone(&responder).respond(position, request));
    }
    let mut response = Response::new(OutBody::Chunks(body));
    response.headers_mut().insert(BATCH_HEADER, BATCH_HEADER_VALUE);
    response
}

/// etcd's response about the TTL of a lease that exists.
pub(crate) fn time_to_live_response(id: i64, lease: LeaseTtl) -> Bytes {
    Record { lease: Some(lease_message(id, lease)), users_changed_at: None }.encode_to_vec().into()
}

fn lease_message(id: i64, lease: LeaseTtl) -> LeaseTimeToLiveResponse {
    LeaseTimeToLiveResponse {
        header: Some(ResponseHeader::default()),
        id,
        ttl: lease.ttl,
        granted_ttl: lease.granted_ttl,
        keys: lease.keys.into_iter().map(Into::into).collect(),
    }
}
