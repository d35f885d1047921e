//! Connects through the forward proxies of `HTTPS_PROXY` and `HTTP_PROXY`, unless `NO_PROXY`
//! excludes the destination.
//!
//! Go's rules choose the proxy. A destination that has a proxy is never connected to directly,
//! because its address may lead to another cluster on the local network. Only a proxy's invalid URL
//! is ignored, as in Go, if the caller would notice such a cluster.

mod http;
mod no_proxy;
mod route;
mod socks;
#[cfg(test)]
mod tests;
mod url;

use std::io;
use std::net::IpAddr;
use std::sync::{LazyLock, Once};
use std::time::Duration;

use tokio::net::TcpStream;
use tracing::warn;

use self::no_proxy::NoProxy;
pub use self::route::{Forward, Route};
use self::url::ProxyUrl;

const INVALID_URL: &str = "the proxy's URL is invalid; use http://USER:PASSWORD@HOST:PORT, without \
                           spaces or quotes, and with special characters percent-encoded";
const UNDER_CGI: &str = "a CGI request may have set the proxy; unset it or REQUEST_METHOD";

/// What is spoken with a destination. It selects the variable, as the scheme of a URL does in Go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Protocol {
    /// gRPC, or other requests to a port that serves it. Like grpc-go, this uses `HTTPS_PROXY` also
    /// without TLS, and sends a plaintext `CONNECT` whatever the scheme of the proxy is.
    Grpc,
    /// HTTP without TLS, which uses `HTTP_PROXY`.
    Http,
    /// HTTP with TLS, which uses `HTTPS_PROXY`.
    Https,
}

/// What to connect to.
#[derive(Clone, Copy, Debug)]
pub struct Destination<'a> {
    protocol: Protocol,
    address: &'a str,
    time_limit: Duration,
    source: Option<IpAddr>,
    /// Whether the caller notices if it reaches another cluster.
    is_identified: bool,
}

impl<'a> Destination<'a> {
    /// `address` is `host:port`. `time_limit` applies to each TCP connection, and to the response
    /// of a proxy.
    #[must_use]
    pub fn new(protocol: Protocol, address: &'a str, time_limit: Duration) -> Self {
        // Peers compare the IDs of their clusters.
        let is_identified = protocol != Protocol::Grpc;
        Self { protocol, address, time_limit, source: None, is_identified }
    }

    /// Says whether the caller speaks TLS, and so verifies whom it has reached.
    #[must_use]
    pub fn with_tls(self, has_tls: bool) -> Self {
        Self { is_identified: self.is_identified || has_tls, ..self }
    }

    /// Connects from this local address, like [`connect_from`](crate::connect_from).
    #[must_use]
    pub fn with_source(self, source: Option<IpAddr>) -> Self {
        Self { source, ..self }
    }
}

/// The proxies of an environment.
#[derive(Debug)]
pub struct Proxies {
    http: Option<Variable>,
    https: Option<Variable>,
    no_proxy: NoProxy,
}

/// A variable that is set. Its text is not kept, since it may have a password.
#[derive(Debug)]
struct Variable {
    name: &'static str,
    url: Result<ProxyUrl, Unusable>,
    warning: Once,
}

/// Why a variable cannot be used.
#[derive(Clone, Copy, Debug)]
enum Unusable {
    InvalidUrl,
    UnderCgi,
}

impl Proxies {
    /// The proxies of this process. As in Go, the environment is read once. All clients and members
    /// of a process share the value, so that a failing proxy causes one warning.
    #[must_use]
    pub fn system() -> &'static Self {
        static SYSTEM: LazyLock<Proxies> = LazyLock::new(|| {
            Proxies::new(|name| Some(std::env::var_os(name)?.to_string_lossy().into_owned()))
        });
        &SYSTEM
    }

    /// Reads the variables from `lookup`.
    #[must_use]
    pub fn new(lookup: impl Fn(&str) -> Option<String>) -> Self {
        let first_of = |names: &[&'static str]| {
            names.iter().find_map(|&name| Some((name, lookup(name).filter(|v| !v.is_empty())?)))
        };
        let variable = |names, is_trusted| {
            first_of(names).map(|(name, value)| Variable {
                name,
                url: match is_trusted {
                    true => ProxyUrl::parse(&value).ok_or(Unusable::InvalidUrl),
                    false => Err(Unusable::UnderCgi),
                },
                warning: Once::new(),
            })
        };
        // Under CGI, the header `Proxy` of a request becomes `HTTP_PROXY`.
        let is_cgi = first_of(&["REQUEST_METHOD"]).is_some();
        Self {
            http: variable(&["HTTP_PROXY", "http_proxy"], !is_cgi),
            https: variable(&["HTTPS_PROXY", "https_proxy"], true),
            no_proxy: NoProxy::parse(&first_of(&["NO_PROXY", "no_proxy"]).unwrap_or_default().1),
        }
    }

    /// Whether no variable names a proxy.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.http.is_none() && self.https.is_none()
    }

    /// The route to `destination`: a tunnel if it has a proxy, and otherwise a direct connection.
    ///
    /// # Errors
    /// If it has a proxy that can neither be used nor be ignored.
    pub fn route<'a>(&'a self, destination: Destination<'a>) -> io::Result<Route<'a>> {
        let variable = self.variable(destination.protocol, destination.address);
        let proxy = match variable {
            None => None,
            Some(Variable { url: Ok(url), .. }) => Some(url),
            Some(Variable { url: Err(Unusable::UnderCgi), .. }) => {
                return Err(io::Error::other(UNDER_CGI));
            }
            Some(Variable { name, warning, .. }) if destination.is_identified => {
                warning.call_once(|| warn!(error = INVALID_URL, "ignoring {name}"));
                None
            }
            // DIFF(etcd): etcd connects directly here, too.
            Some(_) => return Err(io::Error::other(INVALID_URL)),
        };
        Ok(Route { destination, proxy, forwards: false })
    }

    /// Opens the [route](Self::route) to `destination`.
    ///
    /// # Errors
    /// If there is no connection. [`Proxies::explain`] adds the name of the proxy.
    pub async fn connect(&self, destination: Destination<'_>) -> io::Result<TcpStream> {
        self.route(destination)?.open().await
    }

    /// Names the proxy for `address`, as an addition to the error of a connection that has failed
    /// or timed out. `None` if the address has no proxy.
    #[must_use]
    pub fn describe(&self, protocol: Protocol, address: &str) -> Option<String> {
        let Variable { name, url, .. } = self.variable(protocol, address)?;
        Some(match url {
            Ok(url) => format!("through proxy {} of {name}", url.address(protocol)),
            Err(_) => format!("with an unusable {name}"),
        })
    }

    /// Adds [`Proxies::describe`] to an error, and keeps its kind.
    #[must_use]
    pub fn explain(&self, protocol: Protocol, address: &str, error: io::Error) -> io::Error {
        let Some(proxy) = self.describe(protocol, address) else { return error };
        io::Error::new(error.kind(), format!("{} ({proxy})", gotext::os_error(&error)))
    }

    /// Warns that a connection has failed, if `address` has a proxy and there has been no warning
    /// about it. This is for callers that keep trying, and so return no error.
    pub fn warn_of_failure(&self, protocol: Protocol, address: &str, error: &str) {
        let Some(variable) = self.variable(protocol, address) else { return };
        variable.warning.call_once(|| {
            warn!(
                address,
                error,
                "failed to connect through the proxy; add the address to NO_PROXY if it needs none"
            );
        });
    }

    fn variable(&self, protocol: Protocol, address: &str) -> Option<&Variable> {
        let variable = if protocol == Protocol::Http { &self.http } else { &self.https };
        variable.as_ref().filter(|_| !self.no_proxy.excludes(address))
    }
}
