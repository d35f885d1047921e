//! Connects through the forward proxies of `HTTPS_PROXY` and `HTTP_PROXY`, unless `NO_PROXY`
//! excludes the destination.
//!
//! Go's rules choose the proxy. Unlike Go, [`Proxies::connect`] falls back to a direct connection,
//! so that a variable that was meant for other programs does no harm.

mod history;
mod http;
mod no_proxy;
mod race;
mod route;
mod socks;
#[cfg(test)]
mod tests;
mod url;

use std::fmt::Display;
use std::io;
use std::net::IpAddr;
use std::sync::{LazyLock, Once};
use std::time::Duration;

use tokio::net::TcpStream;
use tracing::warn;

use self::history::History;
pub use self::http::ProbeResponse;
use self::no_proxy::NoProxy;
pub use self::route::{Forward, Route};
use self::url::ProxyUrl;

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
}

impl<'a> Destination<'a> {
    /// `address` is `host:port`. `time_limit` applies to each TCP connection, and to the response
    /// of a proxy.
    #[must_use]
    pub fn new(protocol: Protocol, address: &'a str, time_limit: Duration) -> Self {
        Self { protocol, address, time_limit, source: None }
    }

    /// Connects from this local address, like [`connect_from`](crate::connect_from).
    #[must_use]
    pub fn with_source(self, source: Option<IpAddr>) -> Self {
        Self { source, ..self }
    }
}

/// Why there is no connection. [`Proxies::failure`] has the part of the proxy.
#[derive(Debug)]
pub enum Failure<E> {
    /// The error of the direct TCP connection.
    Dial(io::Error),
    /// The error of the caller's handshake.
    Handshake(E),
}

impl From<Failure<Self>> for io::Error {
    fn from(failure: Failure<Self>) -> Self {
        let (Failure::Dial(error) | Failure::Handshake(error)) = failure;
        error
    }
}

/// The proxies of an environment, and which destinations they have failed to reach.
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
    /// `None` if the value is not valid.
    url: Option<ProxyUrl>,
    history: History,
    warning: Once,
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
        let variable = |names| {
            first_of(names).map(|(name, value)| Variable {
                name,
                url: ProxyUrl::parse(&value),
                history: History::default(),
                warning: Once::new(),
            })
        };
        // Under CGI, the header `Proxy` of a request becomes `HTTP_PROXY`.
        let is_cgi = first_of(&["REQUEST_METHOD"]).is_some();
        Self {
            http: variable(&["HTTP_PROXY", "http_proxy"]).filter(|_| !is_cgi),
            https: variable(&["HTTPS_PROXY", "https_proxy"]),
            no_proxy: NoProxy::parse(&first_of(&["NO_PROXY", "no_proxy"]).unwrap_or_default().1),
        }
    }

    /// Whether no variable names a proxy.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.http.is_none() && self.https.is_none()
    }

    /// Connects to `destination`, and returns the result of `handshake` on that connection.
    ///
    /// A proxy may accept a connection that leads nowhere, so `handshake` must fail unless the
    /// destination has responded, if [`Route::needs_proof`]. It may run on several routes at once,
    /// and must change nothing at the destination. The caller limits its time.
    ///
    /// # Errors
    /// The failure of the direct connection. If the host did not respond to that, but a tunnel was
    /// opened, the failure of the handshake in the tunnel.
    pub async fn connect<'a, T, E: Display, F: Future<Output = Result<T, E>>>(
        &'a self,
        destination: Destination<'a>,
        handshake: impl Fn(TcpStream, Route<'a>) -> F,
    ) -> Result<T, Failure<E>> {
        let attempt = |route: Route<'a>| {
            let handshake = &handshake;
            Box::pin(async move {
                let stream = route.open().await.map_err(Failure::Dial)?;
                handshake(stream, route).await.map_err(Failure::Handshake)
            })
        };
        if let Some(variable) = self.variable(destination.protocol, destination.address) {
            if let Some(url) = &variable.url {
                return Box::pin(race::run(variable, url, destination, attempt)).await;
            }
            variable.warning.call_once(|| {
                warn!(
                    variable = variable.name,
                    "ignoring an invalid proxy URL; use http://USER:PASSWORD@HOST:PORT, without \
                     spaces or quotes, and with special characters percent-encoded"
                );
            });
        }
        attempt(Route::direct(destination)).await
    }

    /// Names the proxy for `address` and its last failure, as an addition to the error of a
    /// connection that has failed or timed out. `None` if the address has no proxy.
    #[must_use]
    pub fn failure(&self, protocol: Protocol, address: &str) -> Option<String> {
        let variable = self.variable(protocol, address)?;
        let proxy = variable.url.as_ref()?.address(protocol);
        Some(format!("proxy {proxy} of {}: {}", variable.name, variable.history.failure(address)))
    }

    /// Adds [`Proxies::failure`] to an error, and keeps its kind.
    #[must_use]
    pub fn explain(&self, protocol: Protocol, address: &str, error: io::Error) -> io::Error {
        let Some(failure) = self.failure(protocol, address) else { return error };
        io::Error::new(error.kind(), format!("{} ({failure})", gotext::os_error(&error)))
    }

    /// Warns that a connection has failed, if `address` has a proxy and there has been no warning
    /// about it. This is for callers that keep trying, and so return no error.
    pub fn warn_of_failure(&self, protocol: Protocol, address: &str) {
        let Some(variable) = self.variable(protocol, address) else { return };
        let Some(error) = self.failure(protocol, address) else { return };
        variable.warning.call_once(|| {
            warn!(address, error, "failed to connect through the proxy, and directly");
        });
    }

    fn variable(&self, protocol: Protocol, address: &str) -> Option<&Variable> {
        let variable = if protocol == Protocol::Http { &self.http } else { &self.https };
        variable.as_ref().filter(|_| !self.no_proxy.excludes(address))
    }
}
