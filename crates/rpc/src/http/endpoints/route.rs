//! Routes requests by path. Checks and handlers both use this one decision, so that no spelling of
//! a path reaches a handler without its checks.

use std::borrow::Cow;
use std::fmt::Write as _;

use api::http::ClientEndpoint;
use http::{Method, Uri};
use percent_encoding::percent_decode_str;

use crate::Port;
use crate::http::gateway;

/// The gateway's prefix before it was stable.
const OLD_PREFIX: &str = "/v3beta/";

/// What handles a request.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Route {
    Endpoint(ClientEndpoint),
    /// The gateway, with the decoded path under its current prefix.
    Gateway(String),
    /// A redirect to this location.
    Redirect(String),
    NotFound,
}

/// The path of a request, as etcd's checks and Go's router see it.
#[derive(Debug)]
pub(super) struct Target<'a> {
    /// The path with its escapes. Only the slashes of this form separate segments.
    escaped: Cow<'a, str>,
    decoded: String,
    query: Option<&'a str>,
    port: Port,
    has_gateway: bool,
}

impl<'a> Target<'a> {
    /// Reads the path of a request to `port`; `None` if an escape is malformed.
    pub(super) fn new(uri: &'a Uri, port: Port, enable_gateway: bool) -> Option<Self> {
        let mut escaped = Cow::from(uri.path());
        let mut decoded = unescape(uri.path())?;
        if port != Port::Metrics && decoded.starts_with(OLD_PREFIX) {
            decoded.replace_range(..OLD_PREFIX.len(), gateway::PREFIX);
            // etcd replaces the prefix in the decoded path, and Go then forgets how the client has
            // escaped it.
            escaped = escape(&decoded).into();
        }
        let has_gateway = enable_gateway && port != Port::Metrics;
        Some(Self { escaped, decoded, query: uri.query(), port, has_gateway })
    }

    /// Whether the gateway's checks apply. They cover every path that [`Self::route`] gives to the
    /// gateway.
    pub(super) fn is_under_gateway(&self) -> bool {
        self.has_gateway && self.decoded.starts_with(gateway::PREFIX)
    }

    /// Whether the path is that of a health check, the version or the metrics.
    pub(super) fn is_monitoring(&self) -> bool {
        ClientEndpoint::find(&self.decoded).is_some_and(ClientEndpoint::is_monitoring)
    }

    pub(super) fn route(self, method: &Method) -> Route {
        // A CONNECT request does not name a path.
        if method != Method::CONNECT
            && let Some(location) = api::path::redirect(&self.escaped, self.query)
        {
            return Route::Redirect(location);
        }
        if self.has_gateway && self.decoded == gateway::PREFIX.trim_end_matches('/') {
            let query = self.query.map(|query| format!("?{query}")).unwrap_or_default();
            return Route::Redirect(format!("{}{query}", gateway::PREFIX));
        }
        if self.is_under_gateway() {
            let first = self.escaped.split('/').nth(1).and_then(unescape);
            let is_prefix = first.as_deref() == Some(gateway::PREFIX.trim_matches('/'));
            return if is_prefix { Route::Gateway(self.decoded) } else { Route::NotFound };
        }
        let has_escaped_slash =
            self.decoded.matches('/').count() != self.escaped.matches('/').count();
        match ClientEndpoint::find(&self.decoded) {
            Some(endpoint) if !has_escaped_slash && is_served(endpoint, self.port) => {
                Route::Endpoint(endpoint)
            }
            _ => Route::NotFound,
        }
    }
}

/// Whether a port has an endpoint. The port for metrics has only metrics and health checks.
fn is_served(endpoint: ClientEndpoint, port: Port) -> bool {
    port != Port::Metrics || (endpoint.is_monitoring() && endpoint != ClientEndpoint::Version)
}

/// Percent-decodes a path; `None` if an escape is malformed.
fn unescape(path: &str) -> Option<String> {
    let has_digits = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    let is_valid = path.split('%').skip(1).all(has_digits);
    is_valid.then(|| percent_decode_str(path).decode_utf8_lossy().into_owned())
}

/// Percent-encodes the bytes that Go encodes in a path.
fn escape(path: &str) -> String {
    let mut out = String::with_capacity(path.len());
    for byte in path.bytes() {
        if byte.is_ascii_alphanumeric() || b"$&+,-./:;=@_~".contains(&byte) {
            out.push(char::from(byte));
        } else {
            let _ = write!(out, "%{byte:02X}");
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether the gateway's checks apply to a GET request, and its route.
    fn find(path: &str, port: Port, enable_gateway: bool) -> (bool, Route) {
        let uri = Uri::try_from(path).expect("a path");
        let target = Target::new(&uri, port, enable_gateway).expect("valid escapes");
        (target.is_under_gateway(), target.route(&Method::GET))
    }

    #[test]
    fn paths_are_unescaped() {
        assert_eq!(unescape("/v3/%6bv"), Some("/v3/kv".to_owned()));
        assert_eq!(unescape("/+"), Some("/+".to_owned()));
        assert_eq!(unescape("/%zz"), None);
        assert_eq!(unescape("/%4"), None);
    }

    #[test]
    fn every_spelling_that_reaches_the_gateway_has_its_checks() {
        for path in [
            "/v3/kv/put",
            "/v3beta/kv/put",
            "/%763/kv/put",
            "/v3%62eta/kv/put",
            "/v3/kv%2Fput",
            "/v3beta%2fkv/put",
            "http://etcd/v3beta/kv/put?a=b",
        ] {
            let gateway = Route::Gateway("/v3/kv/put".to_owned());
            assert_eq!(find(path, Port::Http, true), (true, gateway), "{path}");
            assert_eq!(find(path, Port::Http, false), (false, Route::NotFound), "{path}");
            assert_eq!(find(path, Port::Metrics, true), (false, Route::NotFound), "{path}");
        }
    }

    #[test]
    fn paths_are_routed_as_in_etcd() {
        let redirect = |location: &str| Route::Redirect(location.to_owned());
        for (path, route) in [
            ("/%68ealth", Route::Endpoint(ClientEndpoint::Health)),
            ("/debug/%62usy", Route::Endpoint(ClientEndpoint::Busy)),
            ("/debug%2Fbusy", Route::NotFound),
            ("/v3%2Fkv/put", Route::NotFound),
            ("/v3alpha/kv/put", Route::NotFound),
            ("/V3/kv/put", Route::NotFound),
            ("/v3beta", Route::NotFound),
            ("/v3?a", redirect("/v3/?a")),
            ("//v3beta/kv/put", redirect("/v3beta/kv/put")),
            ("/v3beta//kv/put", redirect("/v3/kv/put")),
            ("/v3beta/%2e%2e/debug/busy", redirect("/debug/busy")),
        ] {
            assert_eq!(find(path, Port::Client, true).1, route, "{path}");
        }
    }
}
