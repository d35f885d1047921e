//! The JSON gateway: translates requests under `/v3/` into RPCs, like etcd's grpc-gateway.

mod body;
mod head;
mod permits;
mod reader;

use std::collections::VecDeque;
use std::sync::Arc;

use api::json;
use api::schema::{self, Message, Route};
use api::service::{Kind, Rpc};
use api::{Code, Status};
use bytes::Bytes;
use http::header::{CONTENT_TYPE, HeaderName, HeaderValue, WWW_AUTHENTICATE};
use http::{HeaderMap, Method, Response, StatusCode};

use crate::Limits;
use crate::task::internal_client::{InternalClient, Origin, Pause, Requests, Responses};
use crate::task::reservation::TOO_MANY_INCOMPLETE;
use crate::transport::Remote;
use body::Lines;
pub(crate) use body::{AbortOnDrop, Body, error_line};
pub(crate) use permits::Permits;
use reader::Reader;
pub(crate) use reader::Source;

/// The prefix of all paths of the gateway.
pub(crate) const PREFIX: &str = "/v3/";
/// How many times longer than the largest message a JSON value may be, because JSON is less
/// compact.
const JSON_EXPANSION_FACTOR: usize = 4;

const JSON: HeaderValue = HeaderValue::from_static("application/json");
const GRPC: HeaderValue = HeaderValue::from_static("application/grpc");
/// The header field that repeats the `content-type` of the gRPC call.
const CALL_CONTENT_TYPE: HeaderName = HeaderName::from_static("grpc-metadata-content-type");

/// Turns HTTP requests into internal calls.
#[derive(Clone, Debug)]
pub(crate) struct Gateway {
    pub(crate) client: InternalClient,
    pub(crate) limits: Arc<Limits>,
}

/// The parts of an HTTP request that the gateway needs.
pub(crate) struct Request<B> {
    pub(crate) method: Method,
    /// The path, percent-decoded.
    pub(crate) path: String,
    pub(crate) headers: HeaderMap,
    pub(crate) remote: Remote,
    pub(crate) body: B,
}

impl Gateway {
    /// Handles a request under [`PREFIX`].
    pub(crate) async fn serve(&self, request: Request<impl Source>) -> Response<Body> {
        let method = head::method(&request.method, &request.headers);
        let Some(route) = schema::route(&request.path) else {
            return error_response(&Status::fixed(Code::NotFound, "Not Found"));
        };
        if method != "POST" {
            return error_response(&Status::fixed(Code::Unimplemented, "Method Not Allowed"));
        }
        let origin = match head::origin(route.rpc, &request.headers, request.remote) {
            Ok(origin) => origin,
            Err(status) => return error_response(&status),
        };
        let body = Reader::new(route, request.body, self.max_body_bytes());
        match route.rpc.method().kind {
            Kind::Unary => self
                .unary(route, origin, body)
                .await
                .unwrap_or_else(|status| error_response(&status)),
            Kind::ServerStream | Kind::ClientStream => match body.single_message().await {
                Ok((message, body)) => {
                    drop(body);
                    let responses = self.client.server_stream(origin, message);
                    stream(route.output, responses, None).await
                }
                Err(status) => error_response(&status),
            },
            Kind::Bidi => self.bidi(route, origin, body).await,
        }
    }

    async fn unary(
        &self,
        route: &Route,
        origin: Origin,
        body: Reader<impl Source>,
    ) -> Result<Response<Body>, Status> {
        let (request, body) = body.single_message().await?;
        let response = match (route.rpc, body.permits()) {
            (rpc @ (Rpc::KvRange | Rpc::KvTxn), Some(permits)) => {
                self.call_with_permits(rpc, origin, request, &body, permits).await?
            }
            (rpc, _) => {
                // The request is complete, and must not count as incomplete while a lock is waited
                // for.
                drop(body);
                match rpc {
                    Rpc::KvRange => self.client.range(origin, request).await?,
                    _ => [self.client.unary(origin, request).await?].into(),
                }
            }
        };
        let body = if response.len() > 1 {
            let parts =
                Box::new(json::Parts::new(route.output, response, knobs::JSON_CHUNK_BYTES.get()));
            Body::Parts { parts, must_yield: false }
        } else {
            let mut text = String::new();
            json::encode(route.output, &response[0], false, &mut text)
                .map_err(|error| Status::new(Code::Internal, error.to_string()))?;
            Body::from(text)
        };
        let mut http_response = Response::new(body);
        http_response.headers_mut().insert(CONTENT_TYPE, JSON);
        http_response.headers_mut().insert(CALL_CONTENT_TYPE, GRPC);
        Ok(http_response)
    }

    /// Executes a `Range` or a `Txn`, which holds a permit except while it waits for consensus.
    async fn call_with_permits(
        &self,
        rpc: Rpc,
        origin: Origin,
        request: Bytes,
        body: &impl Source,
        permits: &Permits,
    ) -> Result<VecDeque<Bytes>, Status> {
        let request_bytes = request.len();
        let first = wait_for_permit(body, permits.take(rpc, false)).await?;
        let mut permit = Some(first.permit);
        let mut call = self.client.pausing(origin, request, first.is_speculative);
        while let Some(pause) = call.next_pause().await {
            permit = None;
            if pause == Pause::Consensus {
                continue;
            }
            body.reservation().add(request_bytes);
            let next = tokio::select! {
                biased;
                admission = wait_for_permit(body, permits.take(rpc, pause == Pause::Large)) => admission?,
                // The call has ended, for example at its deadline.
                _ = call.next_pause() => break,
            };
            permit = Some(next.permit);
            call.resume(next.is_speculative);
        }
        if let Some(permit) = permit.or_else(|| permits.try_acquire_ordinary()) {
            body.hold_permit(permit);
        }
        call.chunks().await
    }

    /// The maximum length of a JSON value, in bytes.
    pub(crate) fn max_body_bytes(&self) -> usize {
        self.limits.max_receive_bytes().saturating_mul(JSON_EXPANSION_FACTOR)
    }

    /// Serves a bidirectional streaming RPC.
    async fn bidi(
        &self,
        route: &'static Route,
        origin: Origin,
        body: Reader<impl Source>,
    ) -> Response<Body> {
        let (requests, mut responses) = self.client.bidi(origin);
        let (error_tx, error_rx) = tokio::sync::oneshot::channel();
        let sender = AbortOnDrop(tokio::spawn(async move {
            if let Err(status) = send_requests(body, &requests).await {
                let _ = error_tx.send(status);
            }
        }));
        if route.rpc != Rpc::Watch {
            return stream(route.output, responses, Some(sender)).await;
        }
        // DIFF(etcd): etcd does not respond at all if the first request of a watch is malformed.
        tokio::select! {
            biased;
            first = responses.next() => respond(route.output, first, responses, Some(sender)),
            Ok(status) = error_rx => error_response(&status),
        }
    }
}

/// Waits for a permit. Until then the request counts as incomplete, and is ended if such requests
/// hold too much memory.
async fn wait_for_permit<T>(
    body: &impl Source,
    permit: impl Future<Output = T>,
) -> Result<T, Status> {
    let permit = body.reservation().unless_revoked(permit).await.ok_or(TOO_MANY_INCOMPLETE)?;
    body.reservation().update(|_| 0);
    Ok(permit)
}

/// Sends each JSON value of a body as a request. A malformed value ends the requests, but not the
/// call, unless it is the first.
async fn send_requests(mut body: Reader<impl Source>, requests: &Requests) -> Result<(), Status> {
    let mut is_first = true;
    while !body.reservation().is_revoked() {
        match body.next().await {
            Ok(Some(request)) => {
                body.reservation().unless_revoked(requests.send(request)).await;
            }
            Err(_) if body.reservation().is_revoked() => {}
            Err(status) if is_first => {
                let text = format!("Failed to decode request: {}", status.message);
                return Err(Status::new(status.code, text));
            }
            Ok(None) | Err(_) => return Ok(()),
        }
        is_first = false;
    }
    requests.fail(TOO_MANY_INCOMPLETE);
    Ok(())
}

/// Returns a stream of responses. The first one decides whether the HTTP status is that of an
/// error.
async fn stream(
    response_type: &'static Message,
    mut responses: Responses,
    request_task: Option<AbortOnDrop>,
) -> Response<Body> {
    let first = responses.next().await;
    respond(response_type, first, responses, request_task)
}

fn respond(
    response_type: &'static Message,
    first: Option<Result<Bytes, Status>>,
    responses: Responses,
    request_task: Option<AbortOnDrop>,
) -> Response<Body> {
    match first {
        Some(Ok(first)) => {
            let lines = Lines::new(response_type, first, responses, request_task);
            let mut response = Response::new(Body::Lines(Box::new(lines)));
            response.headers_mut().insert(CONTENT_TYPE, JSON);
            response.headers_mut().insert(CALL_CONTENT_TYPE, GRPC);
            response
        }
        Some(Err(status)) => {
            let mut response = Response::new(Body::from(error_line(&status)));
            *response.status_mut() = http_status(&status);
            response.headers_mut().insert(CONTENT_TYPE, JSON);
            response
        }
        None => Response::new(Body::Lines(Box::new(Lines::empty(response_type, responses)))),
    }
}

fn error_response(status: &Status) -> Response<Body> {
    let mut text = String::new();
    json::encode_status(status, false, &mut text);
    let mut response = Response::new(Body::from(text));
    *response.status_mut() = http_status(status);
    response.headers_mut().insert(CONTENT_TYPE, JSON);
    if status.code == Code::Unauthenticated
        && let Ok(message) = HeaderValue::from_str(&status.message)
    {
        response.headers_mut().insert(WWW_AUTHENTICATE, message);
    }
    response
}

fn http_status(status: &Status) -> StatusCode {
    StatusCode::from_u16(status.code.http_status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
}
