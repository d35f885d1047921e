//! Why the client could not connect to an endpoint, and what the user can do about it.

use std::{fmt, io};

use crate::endpoint::Target;

/// Why an attempt to connect to an endpoint failed; see
/// [`Client::last_connect_error`](crate::Client::last_connect_error).
#[derive(Clone, Debug)]
pub struct ConnectError {
    target: Target,
    failure: ConnectFailure,
    proxy_failure: Option<Box<str>>,
}

/// The step at which a connection attempt failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ConnectErrorKind {
    /// The endpoint has no valid host and port.
    InvalidAddress,
    /// The host name could not be resolved.
    Lookup,
    /// The socket could not be connected, for example because nothing listens there.
    Dial,
    /// The TLS handshake failed.
    Handshake,
    /// The server's first message could not be read. With TLS 1.3, a server rejects a client's
    /// certificate at this step.
    Preface,
    /// The server closed a plaintext connection before it sent anything, as servers that require
    /// TLS do.
    ClosedAtOnce,
    /// The server responded with TLS on a plaintext connection.
    WantsTls,
    /// The server does not speak HTTP/2.
    NotGrpc,
    /// The attempt took longer than [`Config::connect_timeout`](crate::Config::connect_timeout).
    TimedOut,
    /// Another cause, such as a violation of HTTP/2.
    Other,
}

/// A [`ConnectError`] without its address.
#[derive(Clone, Debug)]
pub(crate) struct ConnectFailure {
    kind: ConnectErrorKind,
    cause: String,
    #[cfg(feature = "tls")]
    tls: Option<tls::Failure>,
    /// Whether the server is incompatible with this client's configuration, so that retrying does
    /// not help. For example, it may require TLS.
    is_permanent: bool,
}

/// Why no endpoint is connected.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NotConnectedReason {
    /// No attempt to connect to these endpoints has failed yet.
    #[error("{0}: no connection yet")]
    Connecting(String),
    #[error("{0}")]
    Failed(ConnectError),
}

impl NotConnectedReason {
    pub(crate) fn failure(&self) -> Option<&ConnectError> {
        match self {
            Self::Connecting(_) => None,
            Self::Failed(error) => Some(error),
        }
    }
}

impl ConnectFailure {
    pub(crate) fn temporary(kind: ConnectErrorKind, cause: impl fmt::Display) -> Self {
        Self {
            kind,
            cause: cause.to_string(),
            #[cfg(feature = "tls")]
            tls: None,
            is_permanent: false,
        }
    }

    pub(crate) fn permanent(kind: ConnectErrorKind, cause: impl fmt::Display) -> Self {
        Self { is_permanent: true, ..Self::temporary(kind, cause) }
    }

    pub(crate) fn timed_out() -> Self {
        Self::temporary(ConnectErrorKind::TimedOut, "timed out")
    }

    /// Classifies an error of a connection that may use TLS.
    pub(crate) fn from_io_error(kind: ConnectErrorKind, error: &io::Error) -> Self {
        Self {
            kind,
            cause: error.to_string(),
            #[cfg(feature = "tls")]
            tls: tls::Failure::of(error),
            // A broken connection is transient, but a certificate error is permanent.
            is_permanent: matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::Other),
        }
    }

    pub(crate) fn at(self, target: &Target) -> ConnectError {
        let proxy_failure = target.proxy_failure().map(String::into_boxed_str);
        ConnectError { target: target.clone(), failure: self, proxy_failure }
    }
}

impl ConnectError {
    /// The step at which the attempt failed.
    #[must_use]
    pub fn kind(&self) -> ConnectErrorKind {
        self.failure.kind
    }

    /// The endpoint's `host:port`, or the path of its Unix socket.
    #[must_use]
    pub fn address(&self) -> &str {
        let (Target::Tcp(address) | Target::Unix(address) | Target::Invalid(address, _)) =
            &self.target;
        address
    }

    /// Whether the address is the path of a Unix socket.
    #[must_use]
    pub fn is_unix_socket(&self) -> bool {
        matches!(self.target, Target::Unix(_))
    }

    /// The message of the underlying error, without the address and the step.
    #[must_use]
    pub fn cause(&self) -> &str {
        &self.failure.cause
    }

    /// The proxy that `HTTPS_PROXY` names for the endpoint, through which the attempt has failed.
    /// It contains no password.
    #[must_use]
    pub fn proxy_failure(&self) -> Option<&str> {
        self.proxy_failure.as_deref()
    }

    /// What is wrong with TLS, if that is the cause.
    #[cfg(feature = "tls")]
    #[must_use]
    pub fn tls_failure(&self) -> Option<tls::Failure> {
        self.failure.tls
    }

    pub(crate) fn is_permanent(&self) -> bool {
        self.failure.is_permanent
    }

    /// What the user can check or change.
    pub(crate) fn advice(&self) -> &'static str {
        #[cfg(feature = "tls")]
        if let Some(advice) = self.tls_advice() {
            return advice;
        }
        match self.kind() {
            ConnectErrorKind::ClosedAtOnce | ConnectErrorKind::WantsTls => {
                "Use https:// in front of its address"
            }
            ConnectErrorKind::NotGrpc => "Is this the port for clients of an etcd server?",
            _ => GENERAL_ADVICE,
        }
    }

    #[cfg(feature = "tls")]
    fn tls_advice(&self) -> Option<&'static str> {
        use tls::Failure as F;
        Some(match self.tls_failure()? {
            F::NotTls => "The server has no TLS there: use http:// in front of its address",
            F::Closed if self.kind() == ConnectErrorKind::Handshake => {
                "Does the server use TLS on this port? If not, use http:// in front of its address"
            }
            F::UnknownAuthority => {
                "Give the client the CA bundle that the server's certificate was signed with"
            }
            F::Expired => "Check the server's certificate and the clocks of both machines",
            F::WrongHost => "Use a name of the server that is in its certificate",
            F::CertificateRequired => "Give the client a certificate and its key",
            F::NoApplicationProtocol | F::Alert => {
                "The server rejects the client's certificate: its log says why"
            }
            _ => return None,
        })
    }
}

/// The advice if the cause gives no better one.
pub(crate) const GENERAL_ADVICE: &str = "Is the server running, and is this its address?";

impl fmt::Display for ConnectFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let step = match self.kind {
            ConnectErrorKind::Lookup | ConnectErrorKind::Dial => "connect: ",
            ConnectErrorKind::Handshake => "authentication handshake failed: ",
            ConnectErrorKind::Preface => "error reading server preface: ",
            _ => "",
        };
        write!(f, "{step}{}", self.cause)
    }
}

impl fmt::Display for ConnectError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let failure = &self.failure;
        match (failure.kind, self.address()) {
            (ConnectErrorKind::InvalidAddress, "") => write!(f, "{failure}"),
            (ConnectErrorKind::InvalidAddress, address) => {
                write!(f, "address {address}: {failure}")
            }
            _ => write!(f, "{}: {failure}", self.target.display_address()),
        }?;
        self.proxy_failure().map_or(Ok(()), |failure| write!(f, " ({failure})"))
    }
}

impl std::error::Error for ConnectError {}
