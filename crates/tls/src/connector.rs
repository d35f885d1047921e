//! The client side of TLS.

use std::io;
use std::net::Ipv4Addr;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use rustls::pki_types::{ServerName, UnixTime};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, HandshakeKind};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;

use crate::authorities::Authorities;
use crate::bundle::Bundle;
use crate::failure::TranslatedError;
use crate::go_errors::translate;
use crate::identity::Identity;
use crate::revocation::Revocations;
use crate::sessions::SessionValidity;
use crate::verifier::{AllowedNames, ServerVerifier};
use crate::{Error, Expiry, Failure, Options, Stream, check_process_godebug, system};
use x509::Certificate;

/// Opens TLS connections to servers. Clones share the files' contents and the sessions that can be
/// resumed.
#[derive(Clone)]
pub struct Connector(Arc<Mutex<Arc<Inner>>>);

struct Inner {
    options: Options,
    protocols: Vec<Vec<u8>>,
    identity: Option<Arc<Identity>>,
    trust: Trust,
    crl: Option<Revocations>,
    /// `None` until the first connection.
    config: Mutex<Option<CachedConfig>>,
}

/// A configuration, and the CAs and certificate for which it was made. When those change, a new one
/// is made, so that old sessions are not resumed: the server's CA may not be trusted any more, and
/// the server would still use the client certificate of the first handshake. The same happens when
/// a server's certificate expires.
struct CachedConfig {
    authorities: Option<Arc<Authorities>>,
    local_cert: Option<Arc<CertifiedKey>>,
    sessions: Arc<SessionValidity>,
    config: Arc<ClientConfig>,
}

fn is_same<T>(one: &Option<Arc<T>>, other: &Option<Arc<T>>) -> bool {
    one.as_ref().map(Arc::as_ptr) == other.as_ref().map(Arc::as_ptr)
}

/// The servers that a client trusts.
enum Trust {
    Any,
    Bundle(Bundle),
    /// The system's CAs, read when the first connection is made.
    System(OnceLock<Arc<Authorities>>),
}

impl Trust {
    fn authorities(&self) -> Option<Arc<Authorities>> {
        match self {
            Self::Any => None,
            Self::Bundle(bundle) => Some(bundle.get()),
            Self::System(system) => {
                Some(Arc::clone(system.get_or_init(|| Arc::new(system::authorities()))))
            }
        }
    }
}

impl std::fmt::Debug for Connector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Connector").field("options", &self.inner().options).finish_non_exhaustive()
    }
}

impl Connector {
    /// Reads the files. `protocols` are the client's ALPN protocols, such as `h2`; without any,
    /// none is negotiated.
    ///
    /// # Errors
    /// If a file is missing or invalid, or the options contradict each other.
    pub fn new(options: &Options, protocols: &[&str]) -> Result<Self, Error> {
        // Without any file, a connector may never be used, and so only its connections fail.
        if options.has_cert() || options.trusted_ca.is_some() {
            check_process_godebug()?;
        }
        let identity = client_identity(options)?.map(Arc::new);
        let trust = match Bundle::read(options)? {
            _ if options.insecure_skip_verify => Trust::Any,
            Some(bundle) => Trust::Bundle(bundle),
            None => Trust::System(OnceLock::new()),
        };
        let protocols: Vec<Vec<u8>> =
            protocols.iter().map(|protocol| protocol.as_bytes().to_vec()).collect();
        let crl = Revocations::read(options)?;
        let options = options.clone();
        let inner = Inner { options, protocols, identity, trust, crl, config: Mutex::new(None) };
        // Reports unusable versions and cipher suites now, rather than with the first connection.
        inner.new_config(None, None, Arc::default())?;
        Ok(Self(Arc::new(Mutex::new(Arc::new(inner)))))
    }

    /// Switches this connector and its clones to the files and options of `other`, starting with
    /// the next connection.
    pub fn replace(&self, other: &Self) {
        let inner = other.inner();
        *self.0.lock() = inner;
    }

    /// The common name of the client's own certificate, which etcd uses as the user name if the
    /// client sends no token.
    #[must_use]
    pub fn common_name(&self) -> Option<String> {
        let local_cert = self.inner().identity.as_ref()?.get();
        let name = Certificate::parse(local_cert.cert.first()?).ok()?.common_name().to_owned();
        if name.is_empty() { None } else { Some(name) }
    }

    /// Says which of the client's own certificates servers will reject for its signature, and why.
    /// This is also logged.
    #[must_use]
    pub fn weak_signature(&self) -> Option<String> {
        self.inner().identity.as_ref()?.weak_signature()
    }

    /// When the client's own certificates and those of its CA bundle expire. Files that have
    /// changed are reloaded.
    #[must_use]
    pub fn expiries(&self) -> Vec<Expiry> {
        let inner = self.inner();
        let mut expiries = inner.identity.as_deref().map(Identity::expiries).unwrap_or_default();
        if let Trust::Bundle(bundle) = &inner.trust {
            expiries.extend(bundle.expiries());
        }
        expiries
    }

    fn inner(&self) -> Arc<Inner> {
        Arc::clone(&self.0.lock())
    }

    /// Performs the handshake over `io`, an open connection to `host`, which is a name or an
    /// address without a port. It has no timeout of its own.
    ///
    /// # Errors
    /// As Go reports it: `tls: failed to verify certificate: x509: certificate signed by unknown
    /// authority`.
    pub async fn connect<IO>(&self, host: &str, io: IO) -> io::Result<Stream<IO>>
    where
        IO: AsyncRead + AsyncWrite + Unpin,
    {
        check_process_godebug().map_err(io::Error::other)?;
        let unbracketed_host =
            host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
        let inner = self.inner();
        let name = inner.options.server_name.as_deref().unwrap_or(unbracketed_host);
        let (name, config) = match ServerName::try_from(name.to_owned()) {
            Ok(name) => (name, inner.config(UnixTime::now())),
            // Go accepts any string as a server name, and rustls only DNS names and IP addresses.
            // With an address, it sends no SNI.
            Err(_) => (ServerName::from(Ipv4Addr::UNSPECIFIED), inner.config_for_server_name(name)),
        };
        let config = config.map_err(io::Error::other)?;
        let stream = TlsConnector::from(config).connect(name, io).await.map_err(translate)?;
        // DIFF(etcd): etcd checks only the certificates of incoming connections.
        let (_, connection) = stream.get_ref();
        if let Some(crl) = &inner.crl
            && let Err(text) = crl.check(connection.peer_certificates().unwrap_or_default()).await
        {
            // A resumed session keeps its first certificate, and the server may have a new one.
            if connection.handshake_kind() == Some(HandshakeKind::Resumed) {
                *inner.config.lock() = None;
            }
            let failure = Some(Failure::InvalidCertificate);
            return Err(io::Error::other(TranslatedError { text, failure }));
        }
        Ok(Stream::new(stream.into(), None))
    }

    #[cfg(test)]
    pub(crate) fn config_at(&self, now: UnixTime) -> Arc<ClientConfig> {
        self.inner().config(now).expect("a configuration")
    }
}

impl Inner {
    /// The configuration for the current contents of the files.
    fn config(&self, now: UnixTime) -> Result<Arc<ClientConfig>, Error> {
        let authorities = self.trust.authorities();
        let local_cert = self.identity.as_ref().map(|identity| identity.get());
        let mut current = self.config.lock();
        if let Some(current) = &*current
            && is_same(&current.authorities, &authorities)
            && is_same(&current.local_cert, &local_cert)
            && current.sessions.may_resume(now)
        {
            return Ok(Arc::clone(&current.config));
        }
        let sessions = Arc::<SessionValidity>::default();
        let config = self.new_config(authorities.clone(), None, Arc::clone(&sessions))?;
        *current =
            Some(CachedConfig { authorities, local_cert, sessions, config: Arc::clone(&config) });
        Ok(config)
    }

    /// A configuration for one connection, which verifies the server for `name`. It shares no
    /// sessions with others.
    fn config_for_server_name(&self, name: &str) -> Result<Arc<ClientConfig>, Error> {
        self.new_config(self.trust.authorities(), Some(name), Arc::default())
    }

    fn new_config(
        &self,
        authorities: Option<Arc<Authorities>>,
        name: Option<&str>,
        sessions: Arc<SessionValidity>,
    ) -> Result<Arc<ClientConfig>, Error> {
        let Self { options, protocols, identity, .. } = self;
        let name = name.or(options.server_name.as_deref()).map(str::to_owned);
        let allowed_names = if options.has_cert() { AllowedNames::of(options) } else { None };
        let verifier = ServerVerifier { authorities, name, allowed_names, sessions };
        let builder = ClientConfig::builder_with_provider(Arc::new(options.provider()))
            .with_protocol_versions(&options.versions()?)
            .map_err(|error| Error::Options(format!("tls: {error}")))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let mut config = match identity.clone() {
            Some(identity) => builder.with_client_cert_resolver(identity),
            None => builder.with_no_client_auth(),
        };
        config.alpn_protocols = protocols.clone();
        Ok(Arc::new(config))
    }
}

/// The certificate that a client presents: its own, or that of the server to which it belongs.
fn client_identity(options: &Options) -> Result<Option<Identity>, Error> {
    check_pairs(options)?;
    let (cert, key) = match options {
        Options { client_cert: Some(cert), client_key: Some(key), .. } => (cert, key),
        Options { cert: Some(cert), key: Some(key), .. } => (cert, key),
        _ => return Ok(None),
    };
    Identity::read(options, (cert, key), "client").map(Some)
}

/// Checks that each certificate comes with its key. The errors are etcd's.
pub(crate) fn check_pairs(options: &Options) -> Result<(), Error> {
    let display = |path: &Option<std::path::PathBuf>| {
        path.as_ref().map(|path| path.display().to_string()).unwrap_or_default()
    };
    if options.cert.is_some() != options.key.is_some() {
        return Err(Error::Options(format!(
            "KeyFile and CertFile must both be present[key: {}, cert: {}]",
            display(&options.key),
            display(&options.cert)
        )));
    }
    if options.client_cert.is_some() != options.client_key.is_some() {
        return Err(Error::Options(format!(
            "ClientKeyFile and ClientCertFile must both be present or both absent: key: {}, cert: {}]",
            display(&options.client_key),
            display(&options.client_cert)
        )));
    }
    Ok(())
}
