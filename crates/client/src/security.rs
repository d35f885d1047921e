//! The client's TLS configuration, and how it applies to each endpoint.

#[cfg(feature = "tls")]
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

#[cfg(feature = "tls")]
pub(crate) use tls::Connector;
#[cfg(feature = "tls")]
use tls::Options;

use crate::endpoint::Scheme;
use crate::error::{Error, Result};

/// The ALPN protocols for gRPC.
const GRPC_PROTOCOLS: &[&str] = &["h2"];

/// The ALPN protocols for plain HTTP requests.
const HTTP_PROTOCOLS: &[&str] = &["http/1.1"];

/// A build without TLS has no connectors.
#[cfg(not(feature = "tls"))]
#[derive(Clone, Debug)]
pub(crate) enum Connector {}

/// How a client uses TLS: which servers it trusts, and which certificate it presents.
///
/// Files are in PEM format. They are reloaded when they change, so that certificates can be rotated
/// while the application runs. A new file that can't be used is reported in the log, and the
/// previous one stays in use. The methods that end in `_pem` take the contents from memory instead.
///
/// ```no_run
/// # async fn example() -> client::Result<()> {
/// use client::{Client, Config, Tls};
///
/// let tls = Tls::new()
///     .authorities("/etc/kubernetes/pki/etcd/ca.crt")
///     .certificate("/etc/kubernetes/pki/etcd/client.crt", "/etc/kubernetes/pki/etcd/client.key");
/// let client = Client::connect(Config::new(["https://10.0.0.1:2379"]).tls(tls)).await?;
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, Default)]
#[must_use = "it has no effect until it is passed to a `Config`"]
pub struct Tls(#[cfg(feature = "tls")] Options, #[cfg(not(feature = "tls"))] ());

impl Tls {
    /// Trusts servers whose certificate was signed by a CA that this system trusts, and presents no
    /// certificate.
    pub fn new() -> Self {
        Self::default()
    }

    /// Checks whether TLS can be used with these settings.
    /// [`Client::connect`](crate::Client::connect) checks the same.
    ///
    /// # Errors
    /// If a file can't be used, or the settings contradict each other.
    pub fn check(&self) -> Result<()> {
        self.connector(GRPC_PROTOCOLS).map(drop)
    }

    /// A connector for HTTP endpoints, for a request that belongs to no client.
    pub(crate) fn http_connector(&self) -> Result<Connector> {
        self.connector(HTTP_PROTOCOLS)
    }

    #[cfg(feature = "tls")]
    fn connector(&self, protocols: &[&str]) -> Result<Connector> {
        Connector::new(&self.0, protocols).map_err(|error| Error::Tls(error.to_string()))
    }

    #[cfg(not(feature = "tls"))]
    fn connector(&self, _: &[&str]) -> Result<Connector> {
        let text = "this program was built without TLS: use http:// endpoints and no TLS settings, or turn on the \
                    client's Cargo feature `tls`";
        Err(Error::Tls(text.to_owned()))
    }
}

// Without the feature, an application that needs these settings fails when it is built, and not
// when it runs.
#[cfg(feature = "tls")]
impl Tls {
    /// Trusts only servers whose certificate was signed by one of the CAs in this file.
    pub fn authorities(mut self, path: impl Into<PathBuf>) -> Self {
        self.0.trusted_ca = Some(path.into());
        self
    }

    /// Like [`Tls::authorities`], with the bytes of such a file.
    pub fn authorities_pem(self, pem: impl Into<Vec<u8>>) -> Self {
        Self(self.0.with_trusted_ca_pem(pem))
    }

    /// Presents this client certificate to servers that request one (mTLS).
    pub fn certificate(mut self, cert: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        let path = |path: PathBuf| Some(path).filter(|path| !path.as_os_str().is_empty());
        self.0.cert = path(cert.into());
        self.0.key = path(key.into());
        self
    }

    /// Like [`Tls::certificate`], with the bytes of such files. `Debug` never shows them.
    pub fn certificate_pem(self, cert: impl Into<Vec<u8>>, key: impl Into<Vec<u8>>) -> Self {
        Self(self.0.with_cert_pem(cert, key))
    }

    /// Sets the name that the servers' certificates must be valid for. By default this is the host
    /// of the endpoint.
    pub fn server_name(mut self, name: impl Into<String>) -> Self {
        self.0.server_name = Some(name.into());
        self
    }

    /// Trusts any server. This is for tests only: anyone between the client and the server can then
    /// read and change all data.
    pub fn skip_verification(mut self) -> Self {
        self.0.insecure_skip_verify = true;
        self
    }
}

/// For settings without a method of their own, such as versions and cipher suites.
#[cfg(feature = "tls")]
impl From<Options> for Tls {
    fn from(options: Options) -> Self {
        Self(options)
    }
}

#[cfg(feature = "tls")]
impl crate::Client {
    /// When the client's own certificates and those of its CA bundle expire.
    #[doc(hidden)]
    #[must_use]
    pub fn certificate_expiries(&self) -> Vec<tls::Expiry> {
        let connector = self.caller().security().connector(Scheme::Any).ok().flatten();
        connector.map(|connector| connector.expiries()).unwrap_or_default()
    }
}

/// The TLS connectors of a client. Clones share the files that were read.
#[derive(Clone, Debug, Default)]
pub(crate) struct Security {
    /// The user's settings. Without any, `https://` and `unixs:` endpoints use the default ones.
    settings: Option<Tls>,
    /// The connector for gRPC calls. Created lazily.
    grpc_connector_cache: Arc<OnceLock<Connector>>,
    /// The connector for HTTP endpoints. Created lazily.
    http_connector_cache: Arc<OnceLock<Connector>>,
    /// The connector for [`api::http::STARTUP_PATH`]. Created lazily.
    startup_connector_cache: Arc<OnceLock<Connector>>,
}

impl Security {
    /// # Errors
    /// Those of [`Tls::check`].
    pub(crate) fn new(tls: Option<&Tls>) -> Result<Self> {
        let security = Self { settings: tls.cloned(), ..Self::default() };
        // Reads the user's files now, so that a wrong one is reported even if no endpoint uses TLS
        // yet.
        security.connector(Scheme::Any)?;
        Ok(security)
    }

    /// Returns the connector for gRPC calls to endpoints with this scheme; `None` if connections to
    /// them are not encrypted.
    ///
    /// # Errors
    /// If the settings can't be used.
    pub(crate) fn connector(&self, scheme: Scheme) -> Result<Option<Connector>> {
        self.cached_connector(&self.grpc_connector_cache, GRPC_PROTOCOLS, scheme)
    }

    /// Like [`Self::connector`], for HTTP endpoints.
    pub(crate) fn http_connector(&self, scheme: Scheme) -> Result<Option<Connector>> {
        self.cached_connector(&self.http_connector_cache, HTTP_PROTOCOLS, scheme)
    }

    /// Like [`Self::connector`], for a member that may not be ready.
    pub(crate) fn startup_connector(&self, scheme: Scheme) -> Result<Option<Connector>> {
        let protocols = [api::http::STARTUP_PROTOCOL, HTTP_PROTOCOLS[0]];
        self.cached_connector(&self.startup_connector_cache, &protocols, scheme)
    }

    #[cfg_attr(not(feature = "tls"), expect(unreachable_code, reason = "there is no connector"))]
    fn cached_connector(
        &self,
        cache: &OnceLock<Connector>,
        protocols: &[&str],
        scheme: Scheme,
    ) -> Result<Option<Connector>> {
        if matches!((scheme, &self.settings), (Scheme::Plain, _) | (Scheme::Any, None)) {
            return Ok(None);
        }
        if let Some(connector) = cache.get() {
            return Ok(Some(connector.clone()));
        }
        let created = self.settings.clone().unwrap_or_default().connector(protocols)?;
        Ok(Some(cache.get_or_init(|| created).clone()))
    }
}
