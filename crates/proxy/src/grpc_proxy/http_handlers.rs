//! The HTTP endpoints: metrics and health, of the cluster and of the proxy.
//!
//! DIFF(etcd): they are served over HTTP/2 on every port, and a member that requires authentication
//! counts as healthy.

use std::time::Duration;

use api::etcdserverpb::watch_request::RequestUnion;
use api::etcdserverpb::{WatchCreateRequest, WatchRequest};
use api::http::ProxyEndpoint;
use api::service::Rpc;
use bytes::Bytes;
use client::Client;
use http::header::{ALLOW, CONTENT_TYPE};
use http::{HeaderValue, Method, Response, StatusCode};
use tokio::time::timeout;
use tracing::warn;

use super::Proxy;
use super::call::encode;
use super::leasing::is_auth_required;
use super::members::{Caller, MemberClients};

const TEXT: &str = "text/plain; charset=utf-8";
const METRICS: &str = "text/plain; version=0.0.4";

/// The key that health checks read and watch, and their timeouts, as in etcd.
const PROBE_KEY: &str = "a";
const READ_TIMEOUT: Duration = Duration::from_secs(1);
const WATCH_TIMEOUT: Duration = Duration::from_secs(3);

/// The time after which the next member is queried for its metrics. The last one has no limit.
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn get(proxy: &Proxy, method: &Method, path: &str) -> Response<Bytes> {
    let members = &proxy.members;
    let Some(route) = ProxyEndpoint::find(path) else {
        return http_response(StatusCode::NOT_FOUND, TEXT, "404 page not found\n");
    };
    match route {
        ProxyEndpoint::Metrics => Box::pin(member_metrics(members)).await,
        ProxyEndpoint::OwnMetrics => {
            let text =
                proxy.metrics.render(proxy.kv.cached_entries(), proxy.watch_ranges.coalesced());
            http_response(StatusCode::OK, METRICS, text)
        }
        ProxyEndpoint::Health | ProxyEndpoint::OwnHealth if method != Method::GET => {
            let mut http_response =
                http_response(StatusCode::METHOD_NOT_ALLOWED, TEXT, "Method Not Allowed\n");
            http_response.headers_mut().insert(ALLOW, HeaderValue::from_static("GET"));
            http_response
        }
        ProxyEndpoint::Health => health(check_read(members).await),
        ProxyEndpoint::OwnHealth => health(check_read_and_watch(members).await),
    }
}

fn http_response(
    status: StatusCode,
    content_type: &'static str,
    body: impl Into<Bytes>,
) -> Response<Bytes> {
    let mut http_response = Response::new(body.into());
    *http_response.status_mut() = status;
    http_response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    http_response
}

fn health(result: Result<(), String>) -> Response<Bytes> {
    match result {
        Ok(()) => http_response(StatusCode::OK, TEXT, r#"{"health":"true","reason":""}"#),
        Err(reason) => {
            let body = serde_json::json!({ "health": "false", "reason": reason });
            http_response(StatusCode::SERVICE_UNAVAILABLE, TEXT, format!("{body}\n"))
        }
    }
}

async fn check_read(members: &MemberClients) -> Result<(), String> {
    match members.client().with_timeout(READ_TIMEOUT).get(PROBE_KEY).count_only().await {
        Err(error) if !is_auth_required(&error) => Err(format!("GET ERROR:{error}")),
        _ => Ok(()),
    }
}

/// Checks both the unary and the streaming connections. The thread that handles this also serves
/// gRPC, so the proxy need not call itself.
async fn check_read_and_watch(members: &MemberClients) -> Result<(), String> {
    check_read(members).await?;
    let create = WatchCreateRequest { key: PROBE_KEY.into(), ..WatchCreateRequest::default() };
    let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let relay = members.for_streams(&Caller::default());
    match timeout(WATCH_TIMEOUT, relay.stream(Rpc::Watch, [encode(&request)])).await {
        Ok(result) => result.map(drop).map_err(|status| format!("WATCH ERROR:{status}")),
        Err(_) => Err("WATCH TIMEOUT".to_owned()),
    }
}

/// The metrics of the first member that responds.
async fn member_metrics(members: &MemberClients) -> Response<Bytes> {
    let endpoints = members.client().endpoints();
    let with_timeout = members.client().with_timeout(SCRAPE_TIMEOUT);
    for (index, endpoint) in endpoints.iter().map(String::as_str).enumerate() {
        let client = if index + 1 < endpoints.len() { &with_timeout } else { members.client() };
        match scrape(client, endpoint).await {
            Ok(text) => return http_response(StatusCode::OK, METRICS, text),
            Err(error) => warn!(endpoint, error, "failed to read the metrics of a member"),
        }
    }
    http_response(StatusCode::INTERNAL_SERVER_ERROR, TEXT, "Internal server error\n")
}

async fn scrape(client: &Client, endpoint: &str) -> Result<Bytes, String> {
    let response =
        client.http(endpoint, "/metrics", None).await.map_err(|error| error.to_string())?;
    match StatusCode::from_u16(response.status).map_err(|error| error.to_string())? {
        status if status.is_success() => Ok(response.body),
        status => Err(status.to_string()),
    }
}
