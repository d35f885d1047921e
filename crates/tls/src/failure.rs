//! The causes of failed TLS connections, as values.

use std::{fmt, io};

/// Why a client's TLS connection failed, for the causes that have a remedy of their own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Failure {
    /// The remote peer closed the connection without an alert.
    Closed,
    /// The remote peer sent data that is not TLS.
    NotTls,
    /// No trusted CA has signed the server's certificate.
    UnknownAuthority,
    /// The server's certificate, or one of its chain, has expired or is not valid yet.
    Expired,
    /// The names or addresses in the server's certificate do not include its host.
    WrongHost,
    /// The server's certificate breaks another rule. For example, its key is too short.
    InvalidCertificate,
    /// The server wants a certificate, and the client has sent none.
    CertificateRequired,
    /// The server speaks none of the client's ALPN protocols.
    NoApplicationProtocol,
    /// The remote peer sent another alert, usually because it rejects this side's certificate.
    Alert,
}

impl Failure {
    /// The cause of an error of [`Connector::connect`](crate::Connector::connect) or of a
    /// [`Stream`](crate::Stream). Returns `None` if no variant describes the cause, as for a
    /// timeout or a reset connection.
    #[must_use]
    pub fn of(error: &io::Error) -> Option<Self> {
        error.get_ref()?.downcast_ref::<TranslatedError>()?.failure
    }
}

/// The contents of a connection's `io::Error`.
#[derive(thiserror::Error)]
#[error("{text}")]
pub(crate) struct TranslatedError {
    pub(crate) text: String,
    pub(crate) failure: Option<Failure>,
}

/// Prints only the message, as an `io::Error` that was made from one does.
impl fmt::Debug for TranslatedError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.text.fmt(f)
    }
}
