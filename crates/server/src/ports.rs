//! A member's listeners and their acceptor threads.

mod client_ports;
pub(crate) mod connection_limit;
pub(crate) mod listener;
pub(crate) mod lobby;
pub(crate) mod peer_port;
pub(crate) mod probe_port;

use std::sync::Arc;
use std::thread::JoinHandle;

use transport::Transport;

use self::client_ports::ClientPorts;
use self::connection_limit::{ConnectionLimits, FdBudget};
use self::listener::Stopper;
use self::lobby::{Host, Lobby};
use self::peer_port::PeerPort;
use crate::config::security::Security;
use crate::shared::Shared;
use crate::shared::readiness::Readiness;
use crate::shared::spawn::join;
use crate::shared::start_report::StartReport;
use crate::{Config, LaunchError};

/// The ports, which are bound and not served yet.
pub(crate) struct Ports {
    peers: PeerPort,
    clients: ClientPorts,
    limits: ConnectionLimits,
    lobby: Lobby,
}

impl Ports {
    pub(crate) fn bind(
        config: &Config,
        security: &Security,
        report: &StartReport,
    ) -> Result<Self, LaunchError> {
        let peers = PeerPort::bind(config)?;
        let clients = ClientPorts::bind(config)?;
        let limits = ConnectionLimits::from_fd_limit(config)?;
        let host =
            Host { tls: security.clients.clone(), report: report.clone(), holds_clients: true };
        let lobby = Lobby::open(Arc::clone(&clients.clients), limits.clients.clone(), host)?;
        Ok(Self { peers, clients, limits, lobby })
    }

    /// The peer port, for a member that must answer its peers before it starts.
    pub(crate) fn peer_port(&self) -> &PeerPort {
        &self.peers
    }

    /// The descriptors that the ports share with the connections to the leader.
    pub(crate) fn descriptors(&self) -> Arc<FdBudget> {
        Arc::clone(&self.limits.peers.descriptors)
    }

    /// See [`crate::Member::client_addresses`].
    pub(crate) fn client_addresses(&self) -> Vec<String> {
        self.clients.addresses()
    }

    /// Starts the acceptors. Clients are served once the member is ready.
    pub(crate) fn start(
        self,
        shared: &Shared<'_>,
        security: &Security,
        transport: &Arc<Transport>,
    ) -> Result<Acceptors, LaunchError> {
        let Self { peers, clients, limits, lobby } = self;
        let stopper = Stopper::new()?;
        let readiness = Arc::clone(&shared.readiness);
        let mut threads = vec![peers.start(transport, limits.peers.clone(), &stopper)?];
        threads.extend(clients.start(shared, security, &limits, &stopper, lobby).inspect_err(
            |_| {
                stopper.stop();
                readiness.cancel();
            },
        )?);
        Ok(Acceptors { readiness, stopper, threads })
    }
}

/// Binds the client ports only to say why the member waits. Clients are not held, because the ports
/// are bound again when it starts.
pub(crate) fn open_lobby(
    config: &Config,
    security: &Security,
    report: &StartReport,
) -> Result<Lobby, LaunchError> {
    let host = Host { tls: security.clients.clone(), report: report.clone(), holds_clients: false };
    let limit = ConnectionLimits::from_fd_limit(config)?.clients;
    Lobby::open(client_ports::bind_clients(config)?, limit, host)
}

/// The running acceptors.
#[derive(Debug)]
pub(crate) struct Acceptors {
    readiness: Arc<Readiness>,
    stopper: Stopper,
    threads: Vec<JoinHandle<()>>,
}

impl Acceptors {
    pub(crate) fn stop(self) {
        self.stopper.stop();
        self.readiness.cancel();
        self.threads.into_iter().for_each(join);
    }
}
