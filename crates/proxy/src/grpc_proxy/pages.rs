//! The HTTP endpoints: metrics and health, of the cluster and of the proxy.
//!
//! DIFF(etcd): they are served over HTTP/2 on every port, and a member that requires authentication
//! counts as healthy.

use std::time::Duration;

use api::etcdserverpb::watch_request::RequestUnion;
use api::etcdserverpb::{WatchCreateRequest, WatchRequest};
use api::page::ProxyPage;
use api::service::Rpc;
use bytes::Bytes;
use client::Client;
use http::header::{ALLOW, CONTENT_TYPE};
use http::{HeaderValue, Method, Response, StatusCode};
use tokio::time::timeout;
use tracing::warn;

use super::Proxy;
use super::call::encode;
use super::leasing::needs_user;
use super::members::{Caller, Members};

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
    let Some(wanted) = ProxyPage::find(path) else {
        return page(StatusCode::NOT_FOUND, TEXT, "404 page not found\n");
    };
    match wanted {
        ProxyPage::Metrics => Box::pin(member_metrics(members)).await,
        ProxyPage::OwnMetrics => {
            let text = proxy.metrics.render(proxy.kv.cached_entries(), proxy.hub.coalesced());
            page(StatusCode::OK, METRICS, text)
        }
        ProxyPage::Health | ProxyPage::OwnHealth if method != Method::GET => {
            let mut page = page(StatusCode::METHOD_NOT_ALLOWED, TEXT, "Method Not Allowed\n");
            page.headers_mut().insert(ALLOW, HeaderValue::from_static("GET"));
            page
        }
        ProxyPage::Health => health(check_read(members).await),
        ProxyPage::OwnHealth => health(check_read_and_watch(members).await),
    }
}

fn page(status: StatusCode, kind: &'static str, body: impl Into<Bytes>) -> Response<Bytes> {
    let mut page = Response::new(body.into());
    *page.status_mut() = status;
    page.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    page
}

fn health(result: Result<(), String>) -> Response<Bytes> {
    match result {
        Ok(()) => page(StatusCode::OK, TEXT, r#"{"health":"true","reason":""}"#),
        Err(reason) => {
            let body = serde_json::json!({ "health": "false", "reason": reason });
            page(StatusCode::SERVICE_UNAVAILABLE, TEXT, format!("{body}\n"))
        }
    }
}

async fn check_read(members: &Members) -> Result<(), String> {
    match members.client().with_timeout(READ_TIMEOUT).get(PROBE_KEY).count_only().await {
        Err(error) if !needs_user(&error) => Err(format!("GET ERROR:{error}")),
        _ => Ok(()),
    }
}

/// Checks both the unary and the streaming connections. The thread that handles this also serves
/// gRPC, so the proxy need not call itself.
async fn check_read_and_watch(members: &Members) -> Result<(), String> {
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
async fn member_metrics(members: &Members) -> Response<Bytes> {
    let endpoints = members.client().endpoints();
    let hurried = members.client().with_timeout(SCRAPE_TIMEOUT);
    for (index, endpoint) in endpoints.iter().map(String::as_str).enumerate() {
        let client = if index + 1 < endpoints.len() { &hurried } else { members.client() };
        match scrape(client, endpoint).await {
            Ok(text) => return page(StatusCode::OK, METRICS, text),
            Err(error) => warn!(endpoint, error, "failed to read the metrics of a member"),
        }
    }
    page(StatusCode::INTERNAL_SERVER_ERROR, TEXT, "Internal server error\n")
}

async fn scrape(client: &Client, endpoint: &str) -> Result<Bytes, String> {
    let response =
        client.http(endpoint, "/metrics", None).await.map_err(|error| error.to_string())?;
    match StatusCode::from_u16(response.status).map_err(|error| error.to_string())? {
        status if status.is_success() => Ok(response.body),
        status => Err(status.to_string()),
    }
}
