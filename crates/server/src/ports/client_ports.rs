//! The client ports: their addresses, their protocols, and when they start serving.

use std::sync::Arc;
use std::thread::JoinHandle;

use daemon::log::List;
use rpc::{ConnectionPermit, Handshake, Inbox, Port, ReactorMessage, Socket};
use tracing::info;

use super::connection_limit::{ConnectionLimit, ConnectionLimits};
use super::listener::{Listener, Stopper, accept_loop};
use super::lobby::{Guest, Lobby};
use crate::config::security::Security;
use crate::shared::Shared;
use crate::shared::notices::Notices;
use crate::shared::readiness::Readiness;
use crate::shared::spawn::start_thread;
use crate::{Config, LaunchError, Url};

/// The listeners of all ports for clients.
#[derive(Debug)]
pub(crate) struct ClientPorts {
    /// These are served once the member is ready, and with `--standby` from the start.
    pub(super) clients: Arc<[(Listener, Protocols)]>,
    /// These are served immediately, because liveness probes must succeed even while the member
    /// waits for its peers.
    metrics: Arc<[(Listener, Protocols)]>,
}

/// What is served at an address, and whether in plain text or over TLS. Both are possible, if there
/// are URLs of both kinds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Protocols {
    port: Port,
    pub(super) is_plaintext: bool,
    pub(super) is_secure: bool,
}

impl Protocols {
    fn new(url: &Url, port: Port) -> Self {
        Self { port, is_plaintext: !url.is_secure(), is_secure: url.is_secure() }
    }
}

impl ClientPorts {
    /// Binds all addresses. An address that is given twice is bound once.
    pub(crate) fn bind(config: &Config) -> Result<Self, LaunchError> {
        info!(
            "listen-client-urls" = ?List::new(&config.listen_client_urls),
            "configuring client listeners"
        );
        let metrics = config.listen_metrics_urls.iter();
        let metrics = metrics.map(|url| (url, Protocols::new(url, Port::Metrics)));
        Ok(Self { clients: bind_clients(config)?, metrics: bind_all(metrics, config)? })
    }

    /// The addresses of all listeners: first those of `--listen-client-urls`, last those for
    /// metrics.
    pub(crate) fn addresses(&self) -> Vec<String> {
        self.clients.iter().chain(&*self.metrics).map(|(listener, _)| listener.address()).collect()
    }

    /// Starts the acceptor for clients, which serves once the member is ready, and the acceptor
    /// for metrics if it has ports.
    pub(crate) fn start(
        self,
        shared: &Shared<'_>,
        security: &Security,
        limits: &ConnectionLimits,
        stopper: &Stopper,
        mut lobby: Lobby,
    ) -> Result<Vec<JoinHandle<()>>, LaunchError> {
        let acceptor = |listeners, limit: &ConnectionLimit, tls: &Option<tls::Acceptor>| Acceptor {
            listeners,
            limit: limit.clone(),
            tls: tls.clone(),
            inboxes: Arc::clone(&shared.inboxes),
            stopper: stopper.clone(),
        };
        let has_metrics = !self.metrics.is_empty();
        let clients = acceptor(self.clients, &limits.clients, &security.clients);
        let metrics = acceptor(self.metrics, &limits.metrics, &security.metrics);
        let readiness = Arc::clone(&shared.readiness);
        let notices = shared.notices.clone();
        let ports =
            clients.listeners.iter().map(|(listener, protocols)| (listener.address(), *protocols));
        let ports: Vec<_> = ports.collect();
        let announce = move || announce_ready(&readiness, &notices, &ports);
        let mut threads = if shared.config.extra.standby() {
            // A failover must reach a standby that cannot become ready. The RPC layer rejects other
            // requests until then.
            let announce = move || {
                announce();
            };
            vec![
                start_thread("acceptor", move || clients.accept(lobby.close()))?,
                start_thread("announcer", announce)?,
            ]
        } else {
            let serve_clients = move || {
                if announce() {
                    clients.accept(lobby.close());
                }
            };
            vec![start_thread("acceptor", serve_clients)?]
        };
        if has_metrics {
            threads.push(start_thread("metrics-acceptor", move || metrics.serve_metrics())?);
        }
        Ok(threads)
    }
}

pub(super) fn bind_clients(config: &Config) -> Result<Arc<[(Listener, Protocols)]>, LaunchError> {
    bind_all(client_ports(&config.listen_client_urls, &config.listen_client_http_urls)?, config)
}

fn bind_all<'a>(
    urls: impl IntoIterator<Item = (&'a Url, Protocols)>,
    config: &Config,
) -> Result<Arc<[(Listener, Protocols)]>, LaunchError> {
    let bind = |(url, protocols)| Ok((Listener::bind(url, config.socket_reuse_port)?, protocols));
    urls.into_iter().map(bind).collect()
}

/// Waits until the member is ready, and reports that. Returns false if it stops before.
fn announce_ready(readiness: &Readiness, notices: &Notices, ports: &[(String, Protocols)]) -> bool {
    if !readiness.wait() {
        return false;
    }
    // A supervisor may react to these lines with a signal, and the application must then stop the
    // member gracefully.
    notices.report_ready();
    info!("ready to serve client requests");
    info!(service = "", status = "SERVING", "grpc service status changed");
    for (address, protocols) in ports {
        let traffic = protocols.port.traffic();
        if protocols.is_plaintext {
            info!(
                traffic,
                address, "serving client traffic insecurely; this is strongly discouraged!"
            );
        }
        if protocols.is_secure {
            info!(traffic, address, "serving client traffic securely");
        }
    }
    true
}

/// The URLs for clients, each address once, with what is served there. If there are URLs for HTTP
/// alone, the others serve only gRPC.
fn client_ports<'a>(
    urls: &'a [Url],
    http_urls: &'a [Url],
) -> Result<Vec<(&'a Url, Protocols)>, LaunchError> {
    let port = if http_urls.is_empty() { Port::Client } else { Port::Grpc };
    let mut ports: Vec<(&Url, Protocols)> = Vec::new();
    let client_urls = urls.iter().map(|url| (url, port));
    for (url, port) in client_urls.chain(http_urls.iter().map(|url| (url, Port::Http))) {
        let protocols = Protocols::new(url, port);
        let is_ephemeral = url.host_port().is_some_and(|(_, port)| matches!(port, "" | "0"));
        match ports.iter_mut().find(|(other, _)| other.address() == url.address()) {
            None => ports.push((url, protocols)),
            Some((_, existing)) if existing.port == port => {
                existing.is_plaintext |= protocols.is_plaintext;
                existing.is_secure |= protocols.is_secure;
            }
            // The system chooses a different port for each.
            Some(_) if is_ephemeral => ports.push((url, protocols)),
            Some(_) => {
                return Err(LaunchError::Listen(format!(
                    "cannot bind both --listen-client-urls and --listen-client-http-urls on the same url {url}"
                )));
            }
        }
    }
    Ok(ports)
}

/// Accepts client connections and distributes them round robin across the reactors.
#[derive(Debug)]
pub(crate) struct Acceptor {
    listeners: Arc<[(Listener, Protocols)]>,
    limit: ConnectionLimit,
    /// Set if a listener speaks TLS.
    tls: Option<tls::Acceptor>,
    inboxes: Arc<[Arc<Inbox>]>,
    stopper: Stopper,
}

impl Acceptor {
    /// Serves metrics until it is stopped.
    pub(crate) fn serve_metrics(self) {
        for (listener, protocols) in &*self.listeners {
            let scheme = if protocols.is_secure { "https" } else { "http" };
            info!(address = format!("{scheme}://{}", listener.address()), "serving metrics");
        }
        self.accept(Vec::new());
    }

    /// Dispatches the connections that have waited, and then new ones.
    fn accept(self, waiting: Vec<Guest>) {
        let mut inboxes = self.inboxes.iter().cycle();
        let mut dispatch = |socket: Socket, permit: ConnectionPermit, protocols: Protocols| {
            let Some(inbox) = inboxes.next() else { return };
            inbox.push(match &self.tls {
                Some(acceptor) if protocols.is_secure => {
                    let handshake = Handshake {
                        acceptor: acceptor.clone(),
                        is_optional: protocols.is_plaintext,
                    };
                    ReactorMessage::SecureSocket(socket, permit, protocols.port, handshake)
                }
                _ => ReactorMessage::Socket(socket, permit, protocols.port),
            });
        };
        for (socket, permit, protocols) in waiting {
            dispatch(socket, permit, protocols);
        }
        accept_loop(&self.listeners, &self.limit, &self.stopper, dispatch);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_address_is_bound_once() {
        let urls = |text: &str| -> Vec<Url> {
            text.split_whitespace().map(|url| Url::parse(url).expect("a URL")).collect()
        };
        let ports = |clients: &str, http: &str| {
            let clients = urls(clients);
            let http = urls(http);
            let ports = client_ports(&clients, &http).map_err(|error| error.to_string())?;
            let ports = ports.iter().map(|(url, protocols)| {
                let secure = if protocols.is_secure { " secure" } else { "" };
                let plain = if protocols.is_plaintext { "" } else { " only" };
                format!("{} {:?}{secure}{plain}", url.address(), protocols.port)
            });
            Ok::<_, String>(ports.collect::<Vec<_>>().join(", "))
        };
        let ok = |text: &str| Ok(text.to_owned());
        assert_eq!(ports("http://a:1 http://b:1 http://a:1", ""), ok("a:1 Client, b:1 Client"));
        assert_eq!(ports("http://a:1", "http://a:2 http://a:2"), ok("a:1 Grpc, a:2 Http"));
        assert_eq!(ports("http://a:0 http://a:0", "http://a:0"), ok("a:0 Grpc, a:0 Http"));
        assert_eq!(
            ports("http://a:1 https://a:1 https://b:1", ""),
            ok("a:1 Client secure, b:1 Client secure only")
        );
        let error = ports("http://a:1", "http://a:1").expect_err("one address for both");
        assert!(error.ends_with("on the same url http://a:1"), "{error}");
    }
}
