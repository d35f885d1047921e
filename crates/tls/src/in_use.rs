//! The certificates that an application uses, as a whole.

use std::time::Duration;

use crate::{Acceptor, Connector, Expiry};

/// The certificates of some acceptors and connectors. It follows them when their files or options
/// are replaced.
#[derive(Clone, Debug, Default)]
pub struct InUse {
    acceptors: Vec<Acceptor>,
    connectors: Vec<Connector>,
}

impl InUse {
    /// How often a long-running process should call [`InUse::check`].
    pub const CHECK_INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);

    /// Adds the certificates of an acceptor, if there is one.
    #[must_use]
    pub fn with_acceptor(mut self, acceptor: Option<&Acceptor>) -> Self {
        self.acceptors.extend(acceptor.cloned());
        self
    }

    /// Adds the certificates of a connector, if there is one.
    #[must_use]
    pub fn with_connector(mut self, connector: Option<&Connector>) -> Self {
        self.connectors.extend(connector.cloned());
        self
    }

    /// When each certificate expires: own ones, their intermediates, and those of CA bundles, but
    /// not the system's CAs. Files that have changed are reloaded.
    #[must_use]
    pub fn expiries(&self) -> Vec<Expiry> {
        let mut all: Vec<Expiry> = self.acceptors.iter().flat_map(Acceptor::expiries).collect();
        all.extend(self.connectors.iter().flat_map(Connector::expiries));
        all.sort();
        all.dedup();
        all
    }

    /// Renews the certificates of [`Options::self_signed`](crate::Options::self_signed) that expire
    /// within 30 days, and logs a warning for each other one that does.
    pub fn check(&self) {
        self.acceptors.iter().for_each(Acceptor::renew);
        self.expiries().iter().for_each(Expiry::warn_if_soon);
    }
}
