//! Serves the HTTP endpoints (version, health, metrics, profiles, hot spots, settings and
//! self-healing) and routes to the JSON gateway, depending on the port.
//!
//! HTTP/1 requests come from hyper, HTTP/2 requests from the connection's own engine
//! (`http::streams`).

mod access;
mod admin;
mod backup;
mod body;
mod busy;
mod checks;
mod io;
mod pprof;
mod route;
mod scrape;
mod self_heal;
mod settings;
mod standby;
mod vars;
mod websocket;

use std::convert::Infallible;
use std::sync::Arc;

use api::http::ClientEndpoint;
pub(crate) use body::{BodyChunks, RequestBody, ResponseBody};
use bytes::Bytes;
use checks::{Check, CheckGroup};
use gate::{Decision, Freshness, Need};
use http::header::{ALLOW, CONNECTION, CONTENT_TYPE, HeaderName, HeaderValue, LOCATION};
use http::{Method, Request, Response, StatusCode, Version};
use hyper::ext::ReasonPhrase;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioTimer;
use parking_lot::RwLock;
use percent_encoding::percent_decode_str;
use route::{Route, Target};
use tokio::sync::{mpsc, oneshot};

use crate::http::gateway::{self, Body, Gateway};
use crate::service::access::confirms_rescues;
use crate::task::{TaskMessage, Tasks};
use crate::transport::{Remote, Transport};
use crate::{Activity, Limits, Link, Metrics, Port, State, WatchQueue};

type HttpResponse = Response<Body>;

/// The maximum size of request headers in bytes, as in Go.
const HEADER_BYTES_MAX: usize = (1 << 20) + 4096;
/// The maximum number of header fields in a request. Memory for this many is reserved for each
/// request.
// DIFF(etcd): etcd accepts as many as fit into the size limit.
const HEADER_FIELDS_MAX: usize = 10_000;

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
    watch: Arc<dyn WatchQueue>,
    /// The limit on keep-alives and other requests that wait for the leader.
    leader_requests_max: usize,
    /// Held while the report of `/debug/busy` is made.
    busy_report_lock: tokio::sync::Mutex<()>,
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
            watch: Arc::clone(&link.watch),
            leader_requests_max: link.leader.max_capacity(),
            busy_report_lock: tokio::sync::Mutex::default(),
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
                    let response = shared.handle_request(request, port).await;
                    Ok::<_, Infallible>(
                        response.map(|body| ResponseBody::unchunked(body, &buffers.output)),
                    )
                }
            });
            let connection = http1::Builder::new()
                .timer(TokioTimer::new())
                .title_case_headers(true)
                // Otherwise hyper copies each message, and keeps that memory as long as the
                // connection lasts.
                .writev(true)
                .header_read_timeout(header_timeout)
                .max_buf_size(HEADER_BYTES_MAX)
                .max_headers(HEADER_FIELDS_MAX)
                .serve_connection(io::Stream::new(transport, prefix, buffers), service)
                .with_upgrades();
            if let Some(Err(error)) = buffers.unless_revoked(connection).await {
                tracing::debug!(%error, "closing a client's HTTP/1 connection");
            }
        });
    }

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
        if let Some(rejection) = access::reject_missing_host(&request) {
            return rejection;
        }
        let is_asterisk_form = request.uri().path() == "*";
        if is_asterisk_form && request.method() == Method::OPTIONS {
            // Go's HTTP server handles this request by itself.
            return Response::new(Body::default());
        }
        if port == Port::Metrics {
            return if is_asterisk_form {
                bad_asterisk_request(request.version())
            } else {
                self.dispatch(request, target).await
            };
        }
        // With TLS the client has verified the server, so that the host name need not be checked.
        let is_secure = request.extensions().get().is_some_and(|IsSecure(is_secure)| *is_secure);
        let rejection = if is_secure {
            self.reject_common_name(&request, &target)
        } else {
            access::reject_unlisted_host(&self.limits, request.uri(), request.headers())
        };
        if let Some(rejection) = rejection.or_else(|| access::reject_page(self, &request, &target))
        {
            return rejection;
        }
        let allowed_origin = access::allowed_origin(&self.limits, &request);
        let mut response = if request.method() == Method::OPTIONS {
            Response::new(Body::default())
        } else if is_asterisk_form {
            bad_asterisk_request(request.version())
        } else {
            self.dispatch(request, target).await
        };
        if let Some(origin) = allowed_origin
            && response.status() != StatusCode::SWITCHING_PROTOCOLS
        {
            access::allow_origin(origin, &mut response);
        }
        response
    }

    /// Rejects a gateway request whose client may expect the name in its certificate to be its user
    /// name. The gateway ignores that name.
    fn reject_common_name(
        &self,
        request: &Request<RequestBody>,
        target: &Target<'_>,
    ) -> Option<HttpResponse> {
        let name = request.extensions().get().and_then(Remote::common_name);
        let is_ignored = name.is_some_and(|name| !name.is_empty())
            && target.is_under_gateway()
            && self.state.login.cert_auth_enabled
            && self.state.auth.read().is_enabled();
        if !is_ignored {
            return None;
        }
        let text = "CommonName of client sending a request against gateway will be ignored and not used as expected";
        Some(error(StatusCode::BAD_REQUEST, text))
    }

    /// Routes to an endpoint, the gateway or a redirect.
    async fn dispatch(&self, request: Request<RequestBody>, target: Target<'_>) -> HttpResponse {
        let remote = request.extensions().get().cloned().unwrap_or_default();
        match target.route(request.method()) {
            Route::NotFound => error(StatusCode::NOT_FOUND, "404 page not found"),
            Route::Redirect(location) => redirect(&request, &location),
            Route::Endpoint(endpoint) => self.serve_endpoint(endpoint, request, remote).await,
            Route::Gateway(path) if websocket::is_upgrade_request(request.headers()) => {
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

    async fn serve_endpoint(
        &self,
        endpoint: ClientEndpoint,
        request: Request<RequestBody>,
        remote: Remote,
    ) -> HttpResponse {
        if let Err(reason) = self.check_gate(need_of(endpoint, request.method())).await {
            return error(StatusCode::SERVICE_UNAVAILABLE, &reason);
        }
        let query = request.uri().query().unwrap_or_default();
        let group = match endpoint {
            ClientEndpoint::Busy => {
                return admin::read(self, request, &remote, busy::handle(self)).await;
            }
            ClientEndpoint::Settings => return settings::handle(self, request, remote).await,
            ClientEndpoint::SelfHeal => {
                return admin::read(self, request, &remote, async { self_heal::handle(self) })
                    .await;
            }
            ClientEndpoint::Backup => return backup::handle(self, request, remote).await,
            ClientEndpoint::Standby => return standby::handle(self, request, remote).await,
            ClientEndpoint::Metrics => return scrape::handle(self, request.headers()).await,
            ClientEndpoint::Profile | ClientEndpoint::ProfileIndex
                if !self.state.debug_endpoints.serves_profiles =>
            {
                return error(StatusCode::NOT_FOUND, "404 page not found");
            }
            ClientEndpoint::Profile => return pprof::profile(query).await,
            ClientEndpoint::ProfileIndex => return pprof::index(request.uri().path()),
            _ if request.method() != Method::GET => return method_not_allowed("GET"),
            ClientEndpoint::Version => return self.version(),
            ClientEndpoint::Vars => return vars::handle(&self.state),
            ClientEndpoint::Health => return checks::health(self, query).await,
            ClientEndpoint::Live | ClientEndpoint::LiveSerializableRead => CheckGroup::LIVE,
            ClientEndpoint::Ready => CheckGroup::READY,
            ClientEndpoint::ReadyDataCorruption => CheckGroup::ready(&[Check::DataCorruption]),
            ClientEndpoint::ReadySerializableRead => CheckGroup::ready(&[Check::SerializableRead]),
            ClientEndpoint::ReadyLinearizableRead => CheckGroup::ready(&[Check::LinearizableRead]),
            ClientEndpoint::ReadyNonLearner => CheckGroup::ready(&[Check::NonLearner]),
        };
        checks::handle(self, group, query).await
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
        build_response(StatusCode::OK, JSON, text)
    }

    /// Waits until the [gate](gate::Gate) admits the request, or says why it does not.
    async fn check_gate(&self, need: Need) -> Result<(), String> {
        match self.state.gate().decide(need) {
            Decision::Serve if need == Need::LOCAL_DATA => {
                self.catch_up_with_users().await.map_err(|error| error.to_string())
            }
            Decision::Serve => Ok(()),
            Decision::AfterRead => {
                self.linearizable_read().await.map_err(|error| error.to_string())
            }
            Decision::Deny(denial) => Err(denial.to_string()),
        }
    }

    /// Keeps a revoked user from acting through a member that lags, unless that has no quorum.
    async fn catch_up_with_users(&self) -> Result<(), api::Error> {
        let may_be_enabled = self.state.auth.read().may_be_enabled();
        if !may_be_enabled || !confirms_rescues(&self.state) {
            return Ok(());
        }
        let result = self.linearizable_read().await;
        if confirms_rescues(&self.state) { result } else { Ok(()) }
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

/// What an endpoint needs of the gate. The health checks ask for the rest themselves, since their
/// failures have formats of their own.
fn need_of(endpoint: ClientEndpoint, method: &Method) -> Need {
    match endpoint {
        ClientEndpoint::Busy => Need::LOCAL_DATA,
        ClientEndpoint::Settings if method == Method::POST => Need::LOCAL_DATA,
        ClientEndpoint::Ready
        | ClientEndpoint::ReadyDataCorruption
        | ClientEndpoint::ReadySerializableRead
        | ClientEndpoint::ReadyLinearizableRead
        | ClientEndpoint::ReadyNonLearner => {
            Need { freshness: Freshness::Started, tolerates_fencing: false, ..Need::NOTHING }
        }
        ClientEndpoint::Settings
        | ClientEndpoint::SelfHeal
        | ClientEndpoint::Backup
        | ClientEndpoint::Standby
        | ClientEndpoint::Metrics
        | ClientEndpoint::Version
        | ClientEndpoint::Vars
        | ClientEndpoint::Profile
        | ClientEndpoint::ProfileIndex
        | ClientEndpoint::Health
        | ClientEndpoint::Live
        | ClientEndpoint::LiveSerializableRead => Need::NOTHING,
    }
}

fn build_response(
    status: StatusCode,
    content_type: HeaderValue,
    body: impl Into<Bytes>,
) -> HttpResponse {
    let mut response = Response::new(Body::from(body.into()));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, content_type);
    response
}

fn json_response(value: &impl serde::Serialize) -> HttpResponse {
    let text = serde_json::to_string(value).expect("the keys of all maps are texts");
    nosniff(build_response(StatusCode::OK, JSON, text + "\n"))
}

/// An error response in the format of Go's `http.Error`.
fn error(status: StatusCode, text: &str) -> HttpResponse {
    nosniff(build_response(status, TEXT, format!("{text}\n")))
}

fn redirect(request: &Request<RequestBody>, location: &str) -> HttpResponse {
    let mut response = match *request.method() {
        Method::GET => build_response(StatusCode::OK, HTML, api::path::redirect_page(location)),
        Method::HEAD => build_response(StatusCode::OK, HTML, ""),
        _ => Response::new(Body::default()),
    };
    *response.status_mut() = StatusCode::TEMPORARY_REDIRECT;
    if let Ok(location) = HeaderValue::from_str(location) {
        response.headers_mut().insert(LOCATION, location);
    }
    response
}

/// What Go's HTTP server returns for a request that it cannot parse.
fn bad_request() -> HttpResponse {
    let mut response = build_response(StatusCode::BAD_REQUEST, TEXT, "400 Bad Request");
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    response
}

/// What Go's HTTP server returns for a request that it can parse but does not accept.
fn bad_request_for(reason: &str) -> HttpResponse {
    let mut response = bad_request();
    let phrase = format!("Bad Request: {reason}");
    *response.body_mut() = Body::from(Bytes::from(format!("400 {phrase}")));
    if let Ok(phrase) = ReasonPhrase::try_from(phrase.into_bytes()) {
        response.extensions_mut().insert(phrase);
    }
    response
}

/// The response to a request for `*`, which is not a path.
fn bad_asterisk_request(version: Version) -> HttpResponse {
    let mut response = Response::new(Body::default());
    *response.status_mut() = StatusCode::BAD_REQUEST;
    if version >= Version::HTTP_11 {
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    response
}

fn nosniff(mut response: HttpResponse) -> HttpResponse {
    let name = HeaderName::from_static("x-content-type-options");
    response.headers_mut().insert(name, HeaderValue::from_static("nosniff"));
    response
}

fn method_not_allowed(allowed: &'static str) -> HttpResponse {
    let mut response = error(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed");
    response.headers_mut().insert(ALLOW, HeaderValue::from_static(allowed));
    response
}

/// The decoded values of a parameter in a query.
fn query_values<'q>(query: &'q str, name: &'q str) -> impl Iterator<Item = String> + 'q {
    query.split('&').filter_map(move |pair| {
        let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
        if decode_query_component(key) == name { Some(decode_query_component(value)) } else { None }
    })
}

fn decode_query_component(text: &str) -> String {
    percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries() {
        let read = |query: &str, name: &str| query_values(query, name).collect::<Vec<_>>();
        assert_eq!(read("exclude=A&x=1&exclude=B", "exclude"), ["A", "B"]);
        assert_eq!(read("verbose", "verbose"), [""]);
        assert_eq!(read("a%62=%41%2", "ab"), ["A%2"]);
        assert_eq!(read("a=b+c", "a"), ["b c"]);
        assert!(read("", "a").is_empty());
    }
}
