//! WebSockets for the gateway's streams: each message of the client is a chunk of the request's
//! body, and each line of the response is sent as a message.
//!
//! DIFF(etcd): a method with one request gets its response after the first message. etcd waits
//! until the WebSocket is closed.

mod relay;

use api::json;
use bytes::Bytes;
use http::header::{
    AUTHORIZATION, CONNECTION, COOKIE, HeaderName, HeaderValue, ORIGIN, REFERER,
    SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL, SEC_WEBSOCKET_VERSION,
    UPGRADE,
};
use http::{HeaderMap, Method, Request, Response, StatusCode};
use http_body_util::BodyExt as _;
use hyper_util::rt::TokioIo;
use tokio::sync::mpsc;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;

use super::{HttpResponse, RequestBody, error};
use crate::http::gateway::{self, AbortOnDrop, Body, Gateway, Source};
use crate::task::reservation::TaskReservation;

/// Whether a client asks to switch to a WebSocket.
pub(super) fn is_upgrade_request(headers: &HeaderMap) -> bool {
    has_token(headers, &CONNECTION, "upgrade") && has_token(headers, &UPGRADE, "websocket")
}

fn has_token(headers: &HeaderMap, name: &HeaderName, token: &str) -> bool {
    headers.get_all(name).iter().any(|value| {
        let value = value.to_str().unwrap_or_default();
        value.split(',').any(|item| item.trim().eq_ignore_ascii_case(token))
    })
}

/// Handles the handshake, and serves the WebSocket on a task of its own.
pub(super) fn accept(
    gateway: &Gateway,
    path: String,
    mut request: Request<RequestBody>,
) -> HttpResponse {
    let headers = request.headers();
    if request.method() != Method::GET {
        return reject(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed");
    }
    let key = headers.get(SEC_WEBSOCKET_KEY).and_then(|key| key.to_str().ok()).unwrap_or_default();
    if !has_token(headers, &SEC_WEBSOCKET_VERSION, "13") || !is_valid_key(key) {
        return reject(StatusCode::BAD_REQUEST, "Bad Request");
    }
    // HTTP/2 has no upgrades.
    let Some(buffers) = request.body().buffers().cloned() else {
        return reject(StatusCode::BAD_REQUEST, "Bad Request");
    };
    let mut response = Response::new(Body::default());
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    let fields = response.headers_mut();
    fields.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    fields.insert(UPGRADE, HeaderValue::from_static("websocket"));
    if let Ok(accepted) = HeaderValue::from_str(&derive_accept_key(key.as_bytes())) {
        fields.insert(SEC_WEBSOCKET_ACCEPT, accepted);
    }
    let protocol = headers.get(SEC_WEBSOCKET_PROTOCOL).and_then(|value| value.to_str().ok());
    if protocol.is_some_and(|protocol| protocol.starts_with("Bearer")) {
        fields.insert(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static("Bearer"));
    }
    let (messages, body) = mpsc::channel(1);
    let gateway_request = gateway::Request {
        method: Method::POST,
        path,
        headers: gateway_headers(headers),
        remote: request.extensions().get().cloned().unwrap_or_default(),
        body: Messages { messages: body, reservation: buffers.body_reservation() },
    };
    let gateway = gateway.clone();
    tokio::spawn(async move {
        let Ok(upgraded) = hyper::upgrade::on(&mut request).await else { return };
        let max_message_bytes = gateway.max_body_bytes();
        let (lines, responses) = mpsc::channel(1);
        let output = buffers.output.clone();
        let _serving = AbortOnDrop(tokio::spawn(async move {
            forward(gateway.serve(gateway_request).await, &lines, &output).await;
        }));
        let relaying =
            relay::run(TokioIo::new(upgraded), max_message_bytes, &buffers, messages, responses);
        if let Some(Err(error)) = buffers.unless_revoked(relaying).await {
            tracing::debug!(%error, "closing a WebSocket");
        }
    });
    response
}

fn reject(status: StatusCode, text: &str) -> HttpResponse {
    let mut response = error(status, text);
    response.headers_mut().insert(SEC_WEBSOCKET_VERSION, HeaderValue::from_static("13"));
    response
}

/// Whether a key is valid: 16 bytes in base64.
fn is_valid_key(key: &str) -> bool {
    let mut bytes = Vec::new();
    json::decode_base64(key, &mut bytes).is_some() && bytes.len() == 16
}

/// The headers that the gateway gets. Scripts in browsers cannot set `Authorization`, so the token
/// comes as a subprotocol or a cookie.
fn gateway_headers(headers: &HeaderMap) -> HeaderMap {
    let mut forwarded = HeaderMap::new();
    for name in [ORIGIN, REFERER] {
        if let Some(value) = headers.get(&name) {
            forwarded.insert(name, value.clone());
        }
    }
    let text = |name: &HeaderName| headers.get(name).and_then(|value| value.to_str().ok());
    let protocol = text(&SEC_WEBSOCKET_PROTOCOL).filter(|protocol| !protocol.is_empty());
    let protocol_token = protocol.map(|protocol| match protocol.split_once("Bearer,") {
        Some((_, token)) => format!("Bearer {}", token.trim_matches(' ')),
        None => String::new(),
    });
    let cookie = text(&COOKIE).and_then(|cookies| {
        let pairs = cookies.split(';').filter_map(|pair| pair.trim().split_once('='));
        pairs.into_iter().find(|(name, _)| *name == "token").map(|(_, token)| token)
    });
    let token = match cookie {
        Some(token) => Some(format!("Bearer {token}")),
        None => protocol_token,
    };
    if let Some(Ok(token)) = token.as_deref().map(HeaderValue::from_str) {
        forwarded.insert(AUTHORIZATION, token);
    }
    forwarded
}

/// The client's messages, as the body of a request.
struct Messages {
    messages: mpsc::Receiver<Bytes>,
    reservation: TaskReservation,
}

impl Source for Messages {
    async fn next(&mut self) -> Option<Bytes> {
        let message = self.reservation.unless_revoked(self.messages.recv()).await??;
        self.reservation.add(message.len());
        Some(message)
    }

    fn reservation(&self) -> &TaskReservation {
        &self.reservation
    }
}

/// Passes on the lines of a response, and adds them to `output`.
async fn forward(response: Response<Body>, lines: &mpsc::Sender<Bytes>, output: &TaskReservation) {
    // One response is one message.
    let mut body = response.into_body().joined();
    while let Some(Ok(frame)) = body.frame().await {
        let Ok(data) = frame.into_data() else { continue };
        for line in data.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
            output.add(line.len());
            if lines.send(data.slice_ref(line)).await.is_err() {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_of_the_rfc_is_accepted() {
        assert!(is_valid_key("dGhlIHNhbXBsZSBub25jZQ=="));
        assert!(!is_valid_key("dGhlIHNhbXBsZQ=="));
        assert_eq!(derive_accept_key(b"dGhlIHNhbXBsZSBub25jZQ=="), "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
    }

    #[test]
    fn tokens_are_protocols_or_cookies() {
        let token = |pairs: &[(HeaderName, &'static str)]| {
            let pairs = pairs.iter().cloned();
            let headers = pairs.map(|(name, value)| (name, HeaderValue::from_static(value)));
            let inner = gateway_headers(&headers.collect());
            inner.get(AUTHORIZATION).map(|value| value.to_str().unwrap_or_default().to_owned())
        };
        let some = |text: &str| Some(text.to_owned());
        assert_eq!(token(&[(SEC_WEBSOCKET_PROTOCOL, "Bearer, abc")]), some("Bearer abc"));
        assert_eq!(token(&[(SEC_WEBSOCKET_PROTOCOL, "Bearer,abc")]), some("Bearer abc"));
        assert_eq!(token(&[(SEC_WEBSOCKET_PROTOCOL, "json")]), some(""));
        let cookie = (COOKIE, "a=b; token=def");
        assert_eq!(token(&[(SEC_WEBSOCKET_PROTOCOL, "Bearer, abc"), cookie]), some("Bearer def"));
        assert_eq!(token(&[]), None);
    }
}
