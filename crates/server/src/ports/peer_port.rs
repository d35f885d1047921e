//! The peer port: its listeners and its acceptor thread.

use std::panic::{self, AssertUnwindSafe};
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use daemon::log::List;
use rpc::ConnectionPermit;
use tracing::info;
use transport::Transport;

use super::connection_limit::ConnectionLimit;
use super::listener::{Listener, Stopper, accept_loop};
use crate::shared::spawn::start_thread;
use crate::{Config, LaunchError, Url};

/// The name of the thread that accepts connections.
const ACCEPTOR: &str = "peer-acceptor";

/// Counts a connection to the peer port until it is dropped.
pub(crate) struct PeerPermit {
    _connection: ConnectionPermit,
    /// Set if the connection must end after one request or stream.
    short_lived: Option<ConnectionPermit>,
}

/// The bound peer URLs.
#[derive(Debug)]
pub(crate) struct PeerPort {
    /// The listeners, and whether each speaks TLS.
    listeners: Vec<(Listener, bool)>,
}

impl PeerPort {
    /// Binds the peer URLs.
    pub(crate) fn bind(config: &Config) -> Result<Self, LaunchError> {
        let reuse_address = config.socket_reuse_address;
        let reuse_port = config.socket_reuse_port;
        if reuse_address || reuse_port {
            info!(
                "reuse-address" = reuse_address,
                "reuse-port" = reuse_port,
                "configuring socket options"
            );
        }
        let urls = &config.listen_peer_urls;
        info!("listen-peer-urls" = ?List::new(urls), "configuring peer listeners");
        let bind =
            |url: &Url| Ok::<_, LaunchError>((Listener::bind(url, reuse_port)?, url.is_secure()));
        Ok(Self { listeners: urls.iter().map(bind).collect::<Result<_, _>>()? })
    }

    /// Starts the thread that accepts connections and passes them to the transport.
    pub(crate) fn start(
        self,
        transport: &Arc<Transport>,
        limit: ConnectionLimit,
        stopper: &Stopper,
    ) -> Result<JoinHandle<()>, LaunchError> {
        for (listener, _) in &self.listeners {
            info!(address = listener.address(), "serving peer traffic");
        }
        let transport = Arc::clone(transport);
        let serve = move |socket, permit: PeerPermit, is_secure| {
            let keep_alive = permit.short_lived.is_none();
            transport.serve_with(socket, is_secure, keep_alive, permit);
        };
        let stopper = stopper.clone();
        start_thread(ACCEPTOR, move || self.accept_until_stopped(&limit, &stopper, serve))
    }

    /// Accepts connections on another thread while `work` runs. `serve` gets each, with its permit
    /// and whether it speaks TLS. The port stays bound afterwards.
    pub(crate) fn accept_while<T>(
        &self,
        limit: &ConnectionLimit,
        serve: impl Fn(transport::Socket, PeerPermit, bool) + Send,
        work: impl FnOnce() -> T,
    ) -> Result<T, LaunchError> {
        let stopper = Stopper::new()?;
        thread::scope(|scope| {
            let accept = || self.accept_until_stopped(limit, &stopper, serve);
            let acceptor = thread::Builder::new().name(ACCEPTOR.to_owned());
            acceptor.spawn_scoped(scope, accept).map_err(LaunchError::resources)?;
            // The scope waits for the acceptor, also after a panic.
            let result = panic::catch_unwind(AssertUnwindSafe(work));
            stopper.stop();
            Ok(result.unwrap_or_else(|payload| panic::resume_unwind(payload)))
        })
    }

    fn accept_until_stopped(
        &self,
        limit: &ConnectionLimit,
        stopper: &Stopper,
        serve: impl Fn(transport::Socket, PeerPermit, bool),
    ) {
        let on_accept = |socket, permit, is_secure| {
            let socket = match socket {
                rpc::Socket::Tcp(stream) => transport::Socket::Tcp(stream),
                rpc::Socket::Unix(stream) => transport::Socket::Unix(stream),
            };
            serve(
                socket,
                PeerPermit { _connection: permit, short_lived: limit.acquire_if_short_lived() },
                is_secure,
            );
        };
        accept_loop(&self.listeners, limit, stopper, on_accept);
    }
}
