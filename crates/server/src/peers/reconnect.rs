//! Finds out whether a member could connect to its peers again. Its connections outlive a
//! certificate that the peers no longer accept, and a CA bundle that no longer accepts theirs.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use rpc::State;

use super::hedging::is_connected;
use super::http_client::PeerHttpClient;
use crate::Config;
use crate::config::security::peer_tls;
use crate::shared::spawn::block_on;

/// The doctor waits five seconds for the whole review.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Tries new connections to the peers of a running member.
#[derive(Clone, Debug)]
pub struct Reconnection(pub(crate) Arc<State>);

impl Reconnection {
    /// Connects with the TLS files of `config` to each peer that is connected now. If all of them
    /// reject that, returns the reasons. A peer that is slow or has just stopped proves nothing.
    #[must_use]
    pub fn rejections(&self, config: &Config) -> Option<Vec<String>> {
        // A start would make that certificate, and nothing verifies it.
        if config.peer_auto_tls && !config.peer_security.has_cert() {
            return None;
        }
        let tls = peer_tls(config).ok()?;
        let cluster = self.0.cluster();
        let peers = cluster.members().filter(|peer| {
            is_connected(&self.0, peer.id)
                && peer.peer_urls.iter().all(|url| url.starts_with("https://"))
        });
        let reasons = block_on(async {
            let client = &PeerHttpClient::new(&tls, TIMEOUT);
            let attempts = peers.map(|peer| async move {
                let error = client.version_of(peer, false).await.err()?;
                let is_absent =
                    matches!(error.kind(), ErrorKind::TimedOut | ErrorKind::ConnectionRefused);
                (!is_absent).then(|| format!("{}: {error}", peer.name))
            });
            join_all(attempts).await
        });
        let reasons: Vec<String> = reasons.ok()?.into_iter().collect::<Option<_>>()?;
        (!reasons.is_empty()).then_some(reasons)
    }
}
