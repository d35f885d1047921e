//! Lets a starting member talk to its peers before its transport runs.

use tokio::sync::mpsc;
use transport::{Socket, Tls};

use crate::ports::connection_limit::ConnectionLimits;
use crate::ports::peer_port::PeerPort;
use crate::shared::spawn::new_runtime;
use crate::shared::start_report::StartReport;
use crate::{Config, LaunchError};

/// How many requests of peers are queued. Each peer repeats its own.
const CALLS_MAX: usize = 64;

/// What a starting member needs to talk to its peers.
#[derive(Clone, Copy)]
pub(crate) struct PeerAccess<'a> {
    pub(crate) tls: &'a Tls,
    pub(crate) port: &'a PeerPort,
    pub(crate) report: &'a StartReport,
}

impl PeerAccess<'_> {
    /// Blocks on `work`, while `decline` responds to each connection on the peer port. `work`
    /// receives what `decline` tells of the requests.
    pub(super) fn converse<Call: Send, Declining, T>(
        self,
        config: &Config,
        decline: impl Fn(Socket, Option<Tls>, mpsc::Sender<Call>) -> Declining + Sync,
        work: impl AsyncFnOnce(mpsc::Receiver<Call>) -> T,
    ) -> Result<T, LaunchError>
    where
        Declining: Future<Output = ()> + Send + 'static,
    {
        let Self { tls, port, .. } = self;
        let runtime = new_runtime()?;
        let (call_sender, calls) = mpsc::channel(CALLS_MAX);
        let serve = |socket, permit, is_secure: bool| {
            let declining = decline(socket, is_secure.then(|| tls.clone()), call_sender.clone());
            runtime.spawn(async move {
                declining.await;
                drop(permit);
            });
        };
        let limit = ConnectionLimits::from_fd_limit(config)?.peers;
        port.accept_while(&limit, serve, || runtime.block_on(work(calls)))
    }
}
