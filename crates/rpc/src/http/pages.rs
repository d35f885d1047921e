//! Serves the HTTP endpoints (version, health, metrics, hot spots, settings and self-healing) and
//! routes to the JSON gateway, depending on the port.
//!
//! HTTP/1 requests come from hyper, HTTP/2 requests from the connection's own engine
//! (`http::page_streams`).

mod access;
mod admin;
mod body;
mod busy;
mod checks;
mod io;
mod route;
mod scrape;
mod self_heal;
mod settings;
mod standby;
mod vars;
mod websocket;

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::mpsc::SyncSender;

use api::page::ClientPage;
use bytes::Bytes;
use cluster::standby::{Need, Passage};
use http::header::{ALLOW, CONNECTION, CONTENT_TYPE, HeaderName, HeaderValue, LOCATION};
use http::{Method, Request, Response, StatusCode, Version};
use hyper::ext::ReasonPhrase;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioTimer;
use parking_lot::RwLock;
use tokio::sync::{mpsc, oneshot};

use crate::http::gateway::{self, Body, Gateway};
use crate::task::{TaskMessage, Tasks};
use crate::transport::{Remote, Transport};
use crate::{Activity, Limits, Link, Metrics, Port, SettingsRequest, State, WatchInput};
pub(crate) use body::{RequestBody, ResponseBody};
use checks::{Check, Group};
use route::{Route, Target};

type HttpResponse = Response<Body>;

/// The maximum size of request headers in bytes, as in Go.
const HEAD_BYTES_MAX: usize = (1 << 20) + 4096;
/// The maximum number of header fields in a request. Memory for this many is reserved for each
/// request.
// DIFF(etcd): etcd accepts as many as fit into the size limit.
const FIELDS_MAX: usize = 10_000;

const TEXT: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");
const HTML: HeaderValue = HeaderValue::from_static("text/html; charset=utf-8");
const JSON: HeaderValue = HeaderValue::from_static("application/json");

/// Whether a request came over TLS.
#[derive(Clone, Copy, Debug)]
struct IsSecure(bool);

/// Serves endpoints and the gateway.
#[derive(Clone, Debug)]
pub(crate) struct HttpEndpoints {
    shared: Arc<Shared>,
}

/// What all endpoints use.
#[derive(Debug)]
struct Shared {
    state: Arc<State>,
    metrics: Arc<Metrics>,
    /// The reader of the current state. It is replaced after a snapshot, so that the old state is
    /// not kept.
    reader: RwLock<mvcc::Reader>,
    leases: lease::Reader,
    to_reactor: mpsc::UnboundedSender<TaskMessage>,
    limits: Arc<Limits>,
    gateway: Gateway,
    activity: Arc<Activity>,
    watch: SyncSender<WatchInput>,
    settings: Option<SyncSender<SettingsRequest>>,
    /// Held while the report of `/debug/busy` is made.
    busy_lock: tokio::sync::Mutex<()>,
}

impl HttpEndpoints {
    pub(crate) fn new(link: &Link, tasks: &Tasks) -> Self {
        let limits = Arc::clone(&link.limits);
        let shared = Shared {
            state: Arc::clone(&link.state),
            metrics: Arc::clone(&link.metrics),
            reader: RwLock::new(link.reader.clone()),
            leases: link.leases.clone(),
            to_reactor: tasks.to_reactor.clone(),
            gateway: Gateway { client: tasks.client.clone(), limits: Arc::clone(&limits) },
            limits,
            activity: Arc::clone(&link.activity),
            watch: link.watch.clone(),
            settings: link.settings.clone(),
            busy_lock: tokio::sync::Mutex::default(),
        };
        Self { shared: Arc::new(shared) }
    }

    /// Uses this reader from now on, because the state was replaced. This holds for open
    /// connections, too.
    pub(crate) fn handle_restore(&self, reader: mvcc::Reader) {
        *self.shared.reader.write() = reader;
    }

    /// Serves an HTTP/1 connection on a task of its own. `prefix` is what was read from it already.
    pub(crate) fn serve(&self, transport: Transport, prefix: Vec<u8>, port: Port) {
        let shared = Arc::clone(&self.shared);
        let header_timeout = shared.limits.header_timeout;
        let remote = transport.remote();
        let is_secure = IsSecure(transport.is_secure());
        tokio::spawn(async move {
            let buffers = &io::Buffers::new(&shared.to_reactor);
            let service = service_fn(move |request: Request<hyper::body::Incoming>| {
                let shared = Arc::clone(&shared);
                let mut request = request.map(|body| RequestBody::http1(body, buffers));
                request.extensions_mut().insert(remote.clone());
                request.extensions_mut().insert(is_secure);
                async move {
                    let page = shared.handle_request(request, port).await;
                    Ok::<_, Infallible>(page.map(|body| ResponseBody::whole(body, &buffers.output)))
                }
            });
            let served = http1::Builder::new()
                .timer(TokioTimer::new())
                .title_case_headers(true)
                // Otherwise hyper copies each message, and keeps that memory as long as the
                // connection lasts.
                .writev(true)
                .header_read_timeout(header_timeout)
                .max_buf_size(HEAD_BYTES_MAX)
                .max_headers(FIELDS_MAX)
                .serve_connection(io::Stream::new(transport, prefix, buffers), service)
                .with_upgrades();
            if let Some(Err(error)) = buffers.unless_ended(served).await {
                tracing::debug!(%error, "closing a client's HTTP/1 connection");
            }
        });
    }
}

impl HttpEndpoints {
    /// Handles an HTTP/2 request. These always come over TLS.
    pub(crate) async fn handle_request(
        &self,
        mut request: Request<RequestBody>,
        port: Port,
    ) -> HttpResponse {
        request.extensions_mut().insert(IsSecure(true));
        self.shared.handle_request(request, port).await
    }
}

impl Shared {
    /// Makes the checks that come before any endpoint, in etcd's order, and handles the request.
    async fn handle_request(&self, mut request: Request<RequestBody>, port: Port) -> HttpResponse {
        request.extensions_mut().insert(port);
        let uri = request.uri().clone();
        let Some(target) = Target::new(&uri, port, self.limits.enable_gateway) else {
            return bad_request();
        };
        if let Some(refusal) = access::refuse_missing_host(&request) {
            return refusal;
        }
        let is_of_server = request.uri().path() == "*";
        if is_of_server && request.method() == Method::OPTIONS {
            // Go's HTTP server handles this request by itself.
            return Response::new(Body::default());
        }
        if port == Port::Metrics {
            return if is_of_server {
                no_endpoint(request.version())
            } else {
                self.find(request, target).await
            };
        }
        // With TLS the client has verified the server, so that the host name need not be checked.
        let is_secure = request.extensions().get().is_some_and(|IsSecure(is_secure)| *is_secure);
        let refusal = if is_secure {
            self.refuse_name(&request, &target)
        } else {
            access::refuse_host(&self.limits, request.uri(), request.headers())
        };
        if let Some(refusal) = refusal {
            return refusal;
        }
        let headers = request.headers().clone();
        let mut page = if request.method() == Method::OPTIONS {
            Response::new(Body::default())
        } else if is_of_server {
            no_endpoint(request.version())
        } else {
            self.find(request, target).await
        };
        if page.status() != StatusCode::SWITCHING_PROTOCOLS {
            access::allow_origin(&self.limits, &headers, &mut page);
        }
        page
    }

    /// Rejects a gateway request whose client may expect the name in its certificate to be its user
    /// name. The gateway ignores that name.
    fn refuse_name(
        &self,
        request: &Request<RequestBody>,
        target: &Target<'_>,
    ) -> Option<HttpResponse> {
        let name = request.extensions().get().and_then(Remote::common_name);
        let is_ignored = name.is_some_and(|name| !name.is_empty())
            && target.is_under_gateway()
            && self.state.login.takes_names
            && self.state.auth.read().is_enabled();
        is_ignored.then(|| {
            let text = "CommonName of client sending a request against gateway will be ignored and not used as expected";
            error(StatusCode::BAD_REQUEST, text)
        })
    }

    /// Routes to an endpoint, the gateway or a redirect.
    async fn find(&self, request: Request<RequestBody>, target: Target<'_>) -> HttpResponse {
        let remote = request.extensions().get().cloned().unwrap_or_default();
        match target.route(request.method()) {
            Route::NotFound => error(StatusCode::NOT_FOUND, "404 page not found"),
            Route::Redirect(location) => redirect(&request, &location),
            Route::Endpoint(page) => self.page(page, request, remote).await,
            Route::Gateway(path) if websocket::is_wanted(request.headers()) => {
                websocket::accept(&self.gateway, path, request)
            }
            Route::Gateway(path) => {
                let (head, body) = request.into_parts();
                let method = head.method;
                let headers = head.headers;
                self.gateway.serve(gateway::Request { method, path, headers, remote, body }).await
            }
        }
    }

    async fn page(
        &self,
        page: ClientPage,
        request: Request<RequestBody>,
        remote: Remote,
    ) -> HttpResponse {
        if let Err(why) = self.pass_gate(need_of(page, request.method())).await {
            return error(StatusCode::SERVICE_UNAVAILABLE, &why);
        }
        let query = request.uri().query().unwrap_or_default();
        let group = match page {
            ClientPage::Busy => return busy::page(self, request, remote).await,
            ClientPage::Settings => return settings::page(self, request, remote).await,
            ClientPage::SelfHeal => return self_heal::page(self, request, remote).await,
            ClientPage::Standby => return standby::page(self, request, remote).await,
            ClientPage::Metrics => return scrape::page(self, request.headers()).await,
            _ if request.method() != Method::GET => return method_not_allowed(),
            ClientPage::Version => return self.version(),
            ClientPage::Vars => return vars::page(&self.state),
            ClientPage::Health => return checks::health(self, query).await,
            ClientPage::Live | ClientPage::LiveSerializableRead => Group::LIVE,
            ClientPage::Ready => Group::READY,
            ClientPage::ReadyDataCorruption => Group::ready(&[Check::DataCorruption]),
            ClientPage::ReadySerializableRead => Group::ready(&[Check::SerializableRead]),
            ClientPage::ReadyLinearizableRead => Group::ready(&[Check::LinearizableRead]),
            ClientPage::ReadyNonLearner => Group::ready(&[Check::NonLearner]),
        };
        checks::page(self, group, query).await
    }

    fn version(&self) -> HttpResponse {
        let cluster = self.state.cluster_version.read().clone();
        let storage = self.state.storage_version.read().clone();
        // Before the first cluster version is decided, the backend has the format of etcd 3.5.
        let storage_default = if cluster.is_none() { "3.5.0" } else { "unknown" };
        let text = format!(
            r#"{{"etcdserver":"{}","etcdcluster":"{}","storage":"{}"}}"#,
            self.state.version,
            cluster.as_deref().unwrap_or("not_decided"),
            storage.as_deref().unwrap_or(storage_default),
        );
        page(StatusCode::OK, JSON, text)
    }

    /// Waits until the member's [gate](cluster::standby::Gate) admits the request, or says why it
    /// does not.
    async fn pass_gate(&self, need: Need) -> Result<(), String> {
        match self.state.gate().judge(need) {
            Passage::Now => Ok(()),
            Passage::AfterRead => self.linearizable_read().await.map_err(|error| error.to_string()),
            Passage::Denied(denial) => Err(denial.to_string()),
        }
    }

    /// Waits until a linearizable read can be served.
    async fn linearizable_read(&self) -> Result<(), api::Error> {
        let (sender, receiver) = oneshot::channel();
        if self.to_reactor.send(TaskMessage::HttpRead(sender)).is_err() {
            return Err(api::Error::Stopped);
        }
        receiver.await.unwrap_or(Err(api::Error::Stopped))
    }
}

/// What an endpoint needs of a standby. `/health` passes the gate itself, since its failures have a
/// format of their own.
fn need_of(page: ClientPage, method: &Method) -> Need {
    match page {
        ClientPage::Busy => Need::LocalData,
        ClientPage::Settings if method == Method::POST => Need::LocalData,
        ClientPage::Ready
        | ClientPage::ReadyDataCorruption
        | ClientPage::ReadySerializableRead
        | ClientPage::ReadyLinearizableRead
        | ClientPage::ReadyNonLearner => Need::Service,
        ClientPage::Settings
        | ClientPage::SelfHeal
        | ClientPage::Standby
        | ClientPage::Metrics
        | ClientPage::Version
        | ClientPage::Vars
        | ClientPage::Health
        | ClientPage::Live
        | ClientPage::LiveSerializableRead => Need::Nothing,
    }
}

fn page(status: StatusCode, kind: HeaderValue, body: impl Into<Bytes>) -> HttpResponse {
    let mut page = Response::new(Body::from(body.into()));
    *page.status_mut() = status;
    page.headers_mut().insert(CONTENT_TYPE, kind);
    page
}

fn json_response(value: &impl serde::Serialize) -> HttpResponse {
    let text = serde_json::to_string(value).expect("the keys of all maps are texts");
    nosniff(page(StatusCode::OK, JSON, text + "\n"))
}

/// An error response in the format of Go's `http.Error`.
fn error(status: StatusCode, text: &str) -> HttpResponse {
    nosniff(page(status, TEXT, format!("{text}\n")))
}

fn redirect(request: &Request<RequestBody>, location: &str) -> HttpResponse {
    let mut page = match *request.method() {
        Method::GET => page(StatusCode::OK, HTML, api::path::redirect_page(location)),
        Method::HEAD => page(StatusCode::OK, HTML, ""),
        _ => Response::new(Body::default()),
    };
    *page.status_mut() = StatusCode::TEMPORARY_REDIRECT;
    if let Ok(location) = HeaderValue::from_str(location) {
        page.headers_mut().insert(LOCATION, location);
    }
    page
}

/// What Go's HTTP server returns for a request that it cannot parse.
fn bad_request() -> HttpResponse {
    let mut page = page(StatusCode::BAD_REQUEST, TEXT, "400 Bad Request");
    page.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    page
}

/// What Go's HTTP server returns for a request that it can parse but does not accept.
fn bad_request_for(why: &str) -> HttpResponse {
    let mut page = bad_request();
    let phrase = format!("Bad Request: {why}");
    *page.body_mut() = Body::from(Bytes::from(format!("400 {phrase}")));
    if let Ok(phrase) = ReasonPhrase::try_from(phrase.into_bytes()) {
        page.extensions_mut().insert(phrase);
    }
    page
}

/// The response to a request for `*`, which is not a path.
fn no_endpoint(version: Version) -> HttpResponse {
    let mut page = Response::new(Body::default());
    *page.status_mut() = StatusCode::BAD_REQUEST;
    if version >= Version::HTTP_11 {
        page.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    page
}

fn nosniff(mut page: HttpResponse) -> HttpResponse {
    let name = HeaderName::from_static("x-content-type-options");
    page.headers_mut().insert(name, HeaderValue::from_static("nosniff"));
    page
}

fn method_not_allowed() -> HttpResponse {
    let mut page = error(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed");
    page.headers_mut().insert(ALLOW, HeaderValue::from_static("GET"));
    page
}

/// The decoded values of a parameter in a query.
fn parameters<'q>(query: &'q str, name: &'q str) -> impl Iterator<Item = String> + 'q {
    query.split('&').filter_map(move |pair| {
        let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
        (decode(key) == name).then(|| decode(value))
    })
}

fn decode(text: &str) -> String {
    let mut out = Vec::with_capacity(text.len());
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        match byte {
            b'+' => out.push(b' '),
            b'%' => {
                let mut ahead = bytes.clone();
                let mut digit = || ahead.next().and_then(|byte| char::from(byte).to_digit(16));
                match (digit(), digit()) {
                    (Some(high), Some(low)) => {
                        out.push(u8::try_from(high << 4 | low).unwrap_or(b'?'));
                        bytes = ahead;
                    }
                    _ => out.push(b'%'),
                }
            }
            byte => out.push(byte),
        }
    }
    String::from_utf8_lossy(&out).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries() {
        let read = |query: &str, name: &str| parameters(query, name).collect::<Vec<_>>();
        assert_eq!(read("exclude=A&x=1&exclude=B", "exclude"), ["A", "B"]);
        assert_eq!(read("verbose", "verbose"), [""]);
        assert_eq!(read("a%62=%41%2", "ab"), ["A%2"]);
        assert_eq!(read("a=b+c", "a"), ["b c"]);
        assert!(read("", "a").is_empty());
    }
}
