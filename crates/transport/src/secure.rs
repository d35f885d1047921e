//! TLS between members, with the files of `--peer-cert-file` and similar flags.
//!
//! The crate `tls` does the work. It also reloads files that have changed.

use std::io;
use std::net::IpAddr;

use tls::{Acceptor, Connector, InUse, Options, Refused};
use tokio::io::{AsyncRead, AsyncWrite};

use crate::io::Connection;
use crate::link::Link;

/// TLS for accepting and for opening connections. Clones share the files that were read.
#[derive(Clone, Debug)]
pub struct Tls {
    /// `None` without a certificate; then no connection can be accepted.
    acceptor: Option<Acceptor>,
    connector: Connector,
    /// See [`Tls::connecting_from`].
    pub(crate) source: Option<IpAddr>,
    /// See [`Tls::behind`].
    pub(crate) link: Option<Link>,
}

impl Tls {
    /// Reads the files that the options name. Without a certificate, this side can only connect.
    ///
    /// # Errors
    /// If a file can't be used, or the options are inconsistent.
    pub fn new(options: &Options) -> Result<Self, tls::Error> {
        let acceptor = options.has_cert().then(|| Acceptor::new(options, &["http/1.1"]));
        let acceptor = acceptor.transpose()?.map(Acceptor::checking_origin);
        Ok(Self { acceptor, connector: Connector::new(options, &[])?, source: None, link: None })
    }

    /// Makes this value and its clones use the files of `other` for new connections. Open
    /// connections stay. A side without a certificate still accepts no connections.
    pub fn replace(&self, other: &Self) {
        if let (Some(acceptor), Some(other)) = (&self.acceptor, &other.acceptor) {
            acceptor.replace(other);
        }
        self.connector.replace(&other.connector);
    }

    /// The certificates of both directions.
    #[must_use]
    pub fn certificates(&self) -> InUse {
        InUse::default().with_acceptor(self.acceptor.as_ref()).with_connector(Some(&self.connector))
    }

    /// Opens TCP connections from this local address, also those without TLS. Peers compare it with
    /// the addresses in this member's certificate. With `None`, the system chooses.
    #[must_use]
    pub fn connecting_from(self, source: Option<IpAddr>) -> Self {
        Self { source, ..self }
    }

    /// Puts the connections of both directions behind a link, also those without TLS.
    #[doc(hidden)]
    #[must_use]
    pub fn behind(self, link: Option<Link>) -> Self {
        Self { link, ..self }
    }

    /// Performs the server's half of a handshake. As in etcd, a client must connect from an address
    /// for which its certificate is valid. Also returns the common name in that certificate.
    pub(crate) async fn accept<S: tls::Socket + 'static>(
        &self,
        socket: S,
    ) -> Result<(Box<dyn Connection>, Option<String>), Refused> {
        let Some(acceptor) = &self.acceptor else {
            let error = io::Error::other("no certificate for this listener");
            return Err(Refused { server_name: String::new(), names: None, error });
        };
        let stream = acceptor.accept(socket).await?;
        let common_name = stream.common_name().map(str::to_owned);
        Ok((Box::new(stream), common_name))
    }

    /// Performs the client's half of a handshake. The server's certificate must be valid for
    /// `host`.
    pub(crate) async fn connect(
        &self,
        host: &str,
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    ) -> io::Result<Box<dyn Connection>> {
        Ok(Box::new(self.connector.connect(host, stream).await?))
    }
}

#[cfg(test)]
mod tests;
