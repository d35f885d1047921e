//! The peer endpoints for Raft messages, with etcd's checks, status codes and error messages, in
//! etcd's order.

use std::fmt::Display;
use std::sync::Arc;

use data_encoding::BASE64;
use http::header::{CONNECTION, DATE, HeaderValue, TRANSFER_ENCODING};
use http::request::Parts;
use http::{HeaderMap, Response, StatusCode, Version};
use hyper::body::Incoming;
use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimePrinter;
use raft::Message;
use tracing::{debug, warn};

use crate::body::OutBody;
use crate::codec::MESSAGE_BYTES_MAX;
use crate::headers;
use crate::hex;
use crate::incoming::read_body;
use crate::peer::Peer;
use crate::response::{
    ErrorResponse, HttpResponse, HttpResult, boxed_error, check_method, no_content, with_cluster_id,
};
use crate::shared::{MessageOutcome, Shared};
use crate::snapshot::receive;
use crate::snapshot::resume::{self, Transfer, TransferState};
use crate::stream_writer::{StreamRequest, StreamType};

fn check_compatibility(shared: &Shared, headers: &HeaderMap) -> Result<(), ErrorResponse> {
    headers::check(&shared.config, &shared.mismatch_log_limiter, headers).map_err(|reason| {
        if matches!(reason, headers::Incompatible::Cluster) {
            shared.owner.met_other_cluster();
        }
        boxed_error(StatusCode::PRECONDITION_FAILED, &reason.to_string())
    })
}

/// Checks the version, the cluster and the handshake metadata of the sender. Records the URLs of a
/// sender that is not known yet. Returns the handshake metadata.
fn check(shared: &Arc<Shared>, headers: &HeaderMap) -> Result<Vec<u8>, ErrorResponse> {
    check_compatibility(shared, headers)?;
    let Some(id) = headers::parse_id(headers::text(headers, &headers::SERVER_FROM)) else {
        return Ok(Vec::new());
    };
    let handshake_metadata =
        BASE64.decode(headers::text(headers, &headers::HANDSHAKE_METADATA).as_bytes());
    let handshake_metadata = match handshake_metadata {
        Ok(metadata) if shared.admits(id, &metadata) => metadata,
        _ => {
            return Err(boxed_error(
                StatusCode::CONFLICT,
                "the two members have different histories",
            ));
        }
    };
    if let Some(urls) = headers::peer_urls(headers) {
        shared.add_remote(id, &urls);
        if !shared.is_removed(id) {
            shared.owner.called(id, urls);
        }
    }
    Ok(handshake_metadata)
}

/// `/raft`: a message that was sent through the pipeline.
pub(crate) async fn message(
    shared: &Arc<Shared>,
    headers: &HeaderMap,
    body: &mut Incoming,
) -> HttpResult {
    check(shared, headers)?;
    let from = headers::parse_id(headers::text(headers, &headers::SERVER_FROM));
    let from = shared.label(from.unwrap_or(0));
    let reject = |err: &dyn Display, step: &str, text: &str| {
        warn!("local-member-id" = hex(shared.config.id), error = %err, "failed to {step} Raft message");
        shared.metrics.peer_received_failures_total.with_label_values(&[&from]).inc();
        boxed_error(StatusCode::BAD_REQUEST, text)
    };
    let limit = usize::try_from(MESSAGE_BYTES_MAX).unwrap_or(usize::MAX);
    let bytes = read_body(body, limit, shared.config.read_timeouts()).await;
    let bytes = bytes.map_err(|err| reject(&err, "read", "error reading raft message"))?;
    let len = bytes.len() as u64;
    let message = Message::decode(bytes)
        .map_err(|err| reject(&err, "unmarshal", "error unmarshalling raft message"))?;
    let label = shared.label(message.from);
    shared.metrics.peer_received_bytes_total.with_label_values(&[&label]).inc_by(len);
    match shared.deliver(message) {
        MessageOutcome::Delivered => Ok(no_content()),
        MessageOutcome::Rejected(reason) => Err(processing_error(shared, &reason.to_string())),
        MessageOutcome::Full => Err(processing_error(shared, "receiving buffer is full")),
    }
}

/// etcd intends to return 403 if the sender was removed or the message is for another member, but
/// it returns 500 then too.
fn processing_error(shared: &Shared, reason: &str) -> ErrorResponse {
    warn!(
        "local-member-id" = hex(shared.config.id),
        error = reason,
        "failed to process Raft message"
    );
    boxed_error(StatusCode::INTERNAL_SERVER_ERROR, "error processing raft message")
}

pub(crate) fn count_unknown_snapshot(shared: &Shared) {
    let failures = &shared.metrics.snapshot_receive_failures;
    failures.with_label_values(&["UNKNOWN_SNAPSHOT_SENDER"]).inc();
}

/// `/raft/snapshot`: a snapshot with its database.
pub(crate) async fn snapshot(
    shared: &Arc<Shared>,
    headers: &HeaderMap,
    body: Incoming,
) -> HttpResult {
    let handshake_metadata =
        check(shared, headers).inspect_err(|_| count_unknown_snapshot(shared))?;
    shared.owner.expect_snapshot(&handshake_metadata);
    match receive::receive(shared, headers, handshake_metadata, body).await {
        Ok(()) => Ok(no_content()),
        Err(err) => Err(boxed_error(err.status(), &err.to_string())),
    }
}

/// `GET /raft/snapshot/resume`: where a transfer whose connection broke can continue.
pub(crate) fn snapshot_offset(shared: &Arc<Shared>, headers: &HeaderMap) -> HttpResult {
    check(shared, headers)?;
    let state = match Transfer::from_headers(headers) {
        Some(transfer) => shared.latest_transfer.state_of(transfer),
        None => TransferState::Unknown,
    };
    match state {
        TransferState::Unknown => Err(boxed_error(StatusCode::NOT_FOUND, "unknown transfer")),
        TransferState::Busy => {
            Err(boxed_error(StatusCode::CONFLICT, "the previous connection is still open"))
        }
        TransferState::At(offset) => {
            let mut response = no_content();
            response.headers_mut().insert(resume::OFFSET, offset.into());
            Ok(response)
        }
    }
}

/// `/raft/stream/`: a peer requests a stream. The error is the response that rejects it.
pub(crate) fn stream(
    shared: &Arc<Shared>,
    request: &Parts,
    path_suffix: &str,
) -> Result<StreamRequest, ErrorResponse> {
    check_method(&request.method, "GET")?;
    let with_identity = |mut response: HttpResponse| {
        if let Ok(version) = HeaderValue::from_str(&shared.config.version) {
            response.headers_mut().insert(headers::SERVER_VERSION, version);
        }
        with_cluster_id(shared, response)
    };
    let (peer, stream) = find_stream(shared, &request.headers, path_suffix)
        .map_err(|response| Box::new(with_identity(*response)))?;
    let mut response = with_identity(Response::new(OutBody::empty()));
    let response_headers = response.headers_mut();
    let is_chunked = request.version != Version::HTTP_10;
    if is_chunked {
        response_headers.insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
    }
    if headers::items(&request.headers, CONNECTION)
        .any(|option| option.eq_ignore_ascii_case(b"close"))
    {
        response_headers.insert(CONNECTION, HeaderValue::from_static("close"));
    }
    let date = DateTimePrinter::new().timestamp_to_rfc9110_string(&Timestamp::now());
    if let Some(date) = date.ok().and_then(|date| date.parse().ok()) {
        response_headers.insert(DATE, date);
    }
    let head = headers::head(
        if is_chunked { "HTTP/1.1 200 OK" } else { "HTTP/1.0 200 OK" },
        response_headers,
    );
    Ok(StreamRequest { peer, stream, head, is_chunked })
}

fn find_stream(
    shared: &Arc<Shared>,
    headers: &HeaderMap,
    path_suffix: &str,
) -> Result<(Arc<Peer>, StreamType), ErrorResponse> {
    let local = hex(shared.config.id);
    check_compatibility(shared, headers)?;
    let (stream, from) = match path_suffix.split_once('/') {
        Some(("msgapp", from)) if !from.contains('/') => (StreamType::Append, from),
        Some(("message", from)) if !from.contains('/') => (StreamType::Message, from),
        _ => {
            debug!(
                "local-member-id" = local,
                path = path_suffix,
                "ignored unexpected streaming request path"
            );
            return Err(boxed_error(StatusCode::NOT_FOUND, "invalid path"));
        }
    };
    let Some(id) = headers::parse_id(from) else {
        warn!("local-member-id" = local, path = from, "failed to parse path into ID");
        return Err(boxed_error(StatusCode::NOT_FOUND, "invalid from"));
    };
    if shared.is_removed(id) {
        warn!(
            "local-member-id" = local,
            "remote-peer-id-stream-handler" = local,
            "remote-peer-id-from" = hex(id),
            "rejected stream from remote peer because it was removed"
        );
        return Err(boxed_error(StatusCode::GONE, "removed member"));
    }
    shared.owner.called(id, headers::peer_urls(headers).unwrap_or_default());
    let Some(peer) = shared.peer(id) else {
        // The member may have been added by an entry that this one has not applied yet.
        if let Some(urls) = headers::peer_urls(headers) {
            shared.add_remote(id, &urls);
        }
        warn!(
            "local-member-id" = local,
            "remote-peer-id-stream-handler" = local,
            "remote-peer-id-from" = hex(id),
            "cluster-id" = hex(shared.config.cluster_id),
            "failed to find remote peer in cluster"
        );
        return Err(boxed_error(StatusCode::NOT_FOUND, "error sender not found"));
    };
    let to = headers::text(headers, &headers::RAFT_TO);
    if to != local {
        warn!(
            "local-member-id" = local,
            "remote-peer-id-stream-handler" = local,
            "remote-peer-id-header" = to,
            "remote-peer-id-from" = hex(id),
            "cluster-id" = hex(shared.config.cluster_id),
            "ignored streaming request; ID mismatch"
        );
        return Err(boxed_error(StatusCode::PRECONDITION_FAILED, "to field mismatch"));
    }
    Ok((peer, stream))
}
