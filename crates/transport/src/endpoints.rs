//! The peer endpoints whose requests are passed to the server. Responses have etcd's format.

use api::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseTimeToLiveRequest};
use api::http::PeerEndpoint;
use api::leasepb::LeaseInternalRequest;
use http::header::HeaderValue;
use http::request::Parts;
use http::{HeaderMap, Method, StatusCode};
use hyper::body::Incoming;
use prost::Message as _;
use tokio::sync::oneshot;
use tracing::warn;

use crate::event::{Caller, HashKv, LOST_DATA_HEADER, LeaseRefusal, Request};
use crate::headers::{self, CLUSTER_ID_MISMATCH};
use crate::incoming::{BodyError, read_body};
use crate::keep_alive_batch::{self, KEEP_ALIVES_PER_REQUEST_MAX, LeaseIds};
use crate::response::{
    ErrorResponse, HttpResponse, HttpResult, TEXT, boxed_error, check_method, content, error,
    into_response, json, not_found, with_cluster_id, wrong_method,
};
use crate::shared::Shared;
use crate::times_to_live::{self, TtlRequests, time_to_live_response};
use crate::{hex, restoring};

/// The longest body to read. Requests about leases and hashes have a few kilobytes at most.
const REQUEST_BYTES_MAX: usize = 64 << 10;
const PROTOBUF: HeaderValue = HeaderValue::from_static("application/protobuf");

/// Sends a request to the server, and waits for its response. `make_request` gets the channel for
/// the response.
async fn query_owner<T>(
    shared: &Shared,
    make_request: impl FnOnce(oneshot::Sender<T>) -> Request,
) -> Result<T, ErrorResponse> {
    let (sender, reply) = oneshot::channel();
    shared.owner.request(make_request(sender));
    await_reply(reply).await
}

async fn await_reply<T>(reply: oneshot::Receiver<T>) -> Result<T, ErrorResponse> {
    reply
        .await
        .map_err(|_| boxed_error(StatusCode::INTERNAL_SERVER_ERROR, "etcdserver: server stopped"))
}

pub(crate) async fn version(shared: &Shared, method: &Method) -> HttpResult {
    check_method(method, "GET")?;
    let versions = query_owner(shared, |reply| Request::Version { reply }).await?;
    let response = json(format!(
        "{{\"etcdserver\":\"{}\",\"etcdcluster\":\"{}\",\"storage\":\"{}\"}}",
        shared.config.version,
        versions.cluster.as_deref().unwrap_or("not_decided"),
        versions.storage.as_deref().unwrap_or("unknown"),
    ));
    Ok(with_own_headers(shared, PeerEndpoint::Version, response))
}

// DIFF(etcd): etcd has none of these headers.
fn with_own_headers(
    shared: &Shared,
    endpoint: PeerEndpoint,
    mut response: HttpResponse,
) -> HttpResponse {
    for (name, value) in shared.owner.headers(endpoint) {
        if let Ok(value) = value.try_into() {
            response.headers_mut().insert(name, value);
        }
    }
    response
}

pub(crate) async fn members(shared: &Shared, method: &Method, headers: &HeaderMap) -> HttpResult {
    check_method(method, "GET")?;
    let emptied = headers.get(LOST_DATA_HEADER).and_then(|id| id.to_str().ok());
    if let Some(id) = emptied.and_then(headers::parse_id) {
        shared.owner.member_lost_data(id);
    }
    let members = query_owner(shared, |reply| Request::Members { reply }).await;
    let response = into_response(members.map(|members| json(members + "\n")));
    let mut response = with_own_headers(shared, PeerEndpoint::Members, response);
    if let Some(report) = shared.owner.restore_report()
        && headers.contains_key(restoring::HEADER)
    {
        response.headers_mut().insert(restoring::HEADER, restoring::encode(report));
    }
    Ok(with_cluster_id(shared, response))
}

pub(crate) async fn promote(
    shared: &Shared,
    id_text: &str,
    token: Option<&HeaderValue>,
    caller: Caller,
) -> HttpResult {
    let is_number = !id_text.is_empty() && id_text.bytes().all(|b| b.is_ascii_digit());
    let id = if is_number { id_text.parse::<u64>().ok() } else { None };
    let Some(id) = id else {
        let text = format!("member {id_text} not found in cluster");
        return Err(boxed_error(StatusCode::NOT_FOUND, &text));
    };
    let token = token.and_then(|token| token.to_str().ok()).map(str::to_owned);
    match query_owner(shared, |reply| Request::Promote { id, token, caller, reply }).await? {
        Ok(members) => Ok(json(members + "\n")),
        Err(rejection) => {
            warn!("member-id" = hex(id), error = rejection.text, "failed to promote a member");
            let status = StatusCode::from_u16(rejection.status);
            Err(boxed_error(status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR), &rejection.text))
        }
    }
}

/// `HashKVResponse` in Go's JSON, where fields that are zero are left out.
#[derive(Debug, Default, serde::Deserialize)]
#[serde(default)]
struct HashKvResponse {
    header: Revision,
    hash: u32,
    compact_revision: i64,
    hash_revision: i64,
}

/// `HashKVRequest` in Go's JSON, and also the header of its response.
#[derive(Debug, Default, serde::Deserialize)]
#[serde(default)]
struct Revision {
    revision: i64,
}

impl HashKv {
    /// Reads the response of another member to `/members/hashkv`.
    ///
    /// # Errors
    /// If `bytes` are not such a response.
    pub fn from_json(bytes: &[u8]) -> Result<Self, impl std::error::Error + use<>> {
        serde_json::from_slice(bytes).map(|response: HashKvResponse| Self {
            revision: response.header.revision,
            hash: response.hash,
            compact_revision: response.compact_revision,
            hash_revision: response.hash_revision,
        })
    }

    fn to_json(self) -> String {
        let mut fields = vec![match self.revision {
            0 => "\"header\":{}".to_owned(),
            revision => format!("\"header\":{{\"revision\":{revision}}}"),
        }];
        let mut field = |name: &str, value: i64| {
            if value != 0 {
                fields.push(format!("\"{name}\":{value}"));
            }
        };
        field("hash", i64::from(self.hash));
        field("compact_revision", self.compact_revision);
        field("hash_revision", self.hash_revision);
        format!("{{{}}}", fields.join(","))
    }
}

pub(crate) async fn hash_kv(shared: &Shared, head: &Parts, body: &mut Incoming) -> HttpResult {
    check_method(&head.method, "GET")?;
    // The cluster ID is optional here.
    let cluster_id = headers::text(&head.headers, &headers::CLUSTER_ID);
    if !cluster_id.is_empty() && cluster_id != hex(shared.config.cluster_id) {
        return Err(boxed_error(StatusCode::PRECONDITION_FAILED, CLUSTER_ID_MISMATCH));
    }
    let bytes = read_body(body, REQUEST_BYTES_MAX, shared.config.read_timeouts())
        .await
        .map_err(|_| boxed_error(StatusCode::BAD_REQUEST, "error reading body"))?;
    let Revision { revision } = serde_json::from_slice(&bytes).map_err(|err| {
        warn!(error = %err, "failed to unmarshal request");
        boxed_error(StatusCode::BAD_REQUEST, "error unmarshalling request")
    })?;
    match query_owner(shared, |reply| Request::HashKv { revision, reply }).await? {
        Ok(hash) => Ok(with_cluster_id(shared, json(hash.to_json()))),
        Err(text) => {
            warn!("requested-revision" = revision, error = text, "failed to get hashKV");
            Err(boxed_error(StatusCode::BAD_REQUEST, &text))
        }
    }
}

// DIFF(etcd): etcd has no such endpoints.
pub(crate) async fn page(shared: &Shared, endpoint: PeerEndpoint, method: &Method) -> HttpResult {
    let reply = shared.owner.page(endpoint).ok_or_else(not_found)?;
    check_method(method, "GET")?;
    let body = await_reply(reply).await?;
    Ok(match endpoint {
        PeerEndpoint::History => json(body + "\n"),
        _ => content(TEXT, body),
    })
}

pub(crate) async fn downgrade_enabled(shared: &Shared, method: &Method) -> HttpResult {
    check_method(method, "GET")?;
    let response = match query_owner(shared, |reply| Request::DowngradeEnabled { reply }).await {
        Ok(Ok(enabled)) => content(HeaderValue::from_static("text/plain"), enabled.to_string()),
        Ok(Err(text)) => {
            error(StatusCode::INTERNAL_SERVER_ERROR, &format!("failed linearized read: {text}"))
        }
        Err(response) => *response,
    };
    Ok(with_cluster_id(shared, response))
}

/// Reads and decodes the body of a request about a lease.
async fn lease_request<M: prost::Message + Default>(
    shared: &Shared,
    method: &Method,
    body: &mut Incoming,
) -> Result<M, ErrorResponse> {
    if method != Method::POST {
        return Err(wrong_method());
    }
    let bytes = read_body(body, REQUEST_BYTES_MAX, shared.config.read_timeouts()).await;
    let bytes = bytes.map_err(|err| match err {
        BodyError::TooLong(_) => too_large(),
        BodyError::Io(_) => boxed_error(StatusCode::BAD_REQUEST, "error reading body"),
    })?;
    M::decode(bytes)
        .map_err(|_| boxed_error(StatusCode::BAD_REQUEST, "error unmarshalling request"))
}

fn too_large() -> ErrorResponse {
    boxed_error(StatusCode::PAYLOAD_TOO_LARGE, "request body too large")
}

fn lease_error(rejection: LeaseRefusal, not_primary_status: StatusCode) -> ErrorResponse {
    let status = match rejection {
        LeaseRefusal::NotFound => StatusCode::NOT_FOUND,
        LeaseRefusal::NotPrimary => not_primary_status,
        LeaseRefusal::Timeout => StatusCode::REQUEST_TIMEOUT,
        LeaseRefusal::OutdatedUsers => StatusCode::PRECONDITION_FAILED,
    };
    boxed_error(status, &rejection.to_string())
}

pub(crate) async fn lease_renew(shared: &Shared, head: &Parts, body: &mut Incoming) -> HttpResult {
    if head.headers.contains_key(keep_alive_batch::BATCH_HEADER) {
        let leases: LeaseIds = lease_request(shared, &head.method, body).await?;
        if leases.ids.len() > KEEP_ALIVES_PER_REQUEST_MAX {
            return Err(too_large());
        }
        return Ok(keep_alive_batch::serve(&*shared.owner, leases).await);
    }
    let LeaseKeepAliveRequest { id } = lease_request(shared, &head.method, body).await?;
    let request = |reply| Request::LeaseRenew { id, auth_epoch: None, reply };
    let result = query_owner(shared, request).await?;
    let ttl = result.map_err(|rejection| lease_error(rejection, StatusCode::BAD_REQUEST))?;
    Ok(content(PROTOBUF, LeaseKeepAliveResponse { header: None, id, ttl }.encode_to_vec()))
}

pub(crate) async fn lease_time_to_live(
    shared: &Shared,
    head: &Parts,
    body: &mut Incoming,
) -> HttpResult {
    if head.headers.contains_key(times_to_live::BATCH_HEADER) {
        let batch: TtlRequests = lease_request(shared, &head.method, body).await?;
        if batch.requests.len() > KEEP_ALIVES_PER_REQUEST_MAX {
            return Err(too_large());
        }
        return Ok(times_to_live::serve(&shared.owner, batch));
    }
    let request: LeaseInternalRequest = lease_request(shared, &head.method, body).await?;
    let LeaseTimeToLiveRequest { id, keys } =
        request.lease_time_to_live_request.unwrap_or_default();
    let result = query_owner(shared, |reply| Request::LeaseTimeToLive { id, keys, reply }).await?;
    let lease =
        result.map_err(|rejection| lease_error(rejection, StatusCode::INTERNAL_SERVER_ERROR))?;
    Ok(content(PROTOBUF, time_to_live_response(id, lease)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_are_written_as_go_writes_them() {
        let all = HashKv { revision: 9, hash: 7, compact_revision: -1, hash_revision: 8 };
        for (hash, json) in [
            (all, r#"{"header":{"revision":9},"hash":7,"compact_revision":-1,"hash_revision":8}"#),
            (HashKv::default(), r#"{"header":{}}"#),
        ] {
            assert_eq!(hash.to_json(), json);
            assert_eq!(HashKv::from_json(json.as_bytes()).ok(), Some(hash));
        }
        // etcd 3.5 sends no `hash_revision`.
        let old = br#"{"header":{"revision":9},"hash":7,"compact_revision":-1}"#;
        let expected = HashKv { hash_revision: 0, ..all };
        assert_eq!(HashKv::from_json(old).ok(), Some(expected));
        for wrong in [&b""[..], b"7", b"{\"hash\":-1}", b"{\"hash\":4294967296}", b"\xff"] {
            assert!(HashKv::from_json(wrong).is_err());
        }
    }
}
