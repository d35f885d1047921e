//! The server side of TLS.

mod client_san;
mod hello;
mod permit;
mod socket;
mod transcript;

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rustls::crypto::CryptoProvider;
use rustls::crypto::aws_lc_rs::Ticketer;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoClientAuth, NoServerSessionStorage, ResolvesServerCert};
use rustls::{HandshakeKind, NamedGroup, ServerConfig};
use tokio::io::AsyncReadExt as _;
use tokio::time::Instant;
use tokio_rustls::StartHandshake;
use tracing::{debug, warn};

use crate::authorities::Authorities;
use crate::bundle::Bundle;
use crate::connector::check_pairs;
use crate::go_errors::{NO_HANDSHAKE, translate};
use crate::identity::Identity;
use crate::revocation::Revocations;
use crate::sessions::SessionValidity;
use crate::verifier::{AllowedNames, ClientVerifier};
use crate::{Error, Expiry, Options, Stream, key_exchange};
use hello::Hello;
use x509::Certificate;

pub use socket::Socket;

/// Timeout for a client's handshake, as in etcd.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Bytes that are read from a client that does not speak TLS.
const DRAIN_BYTES_MAX: usize = 1024;
/// The first byte of every TLS handshake.
const HANDSHAKE_RECORD_TYPE: u8 = 22;

/// Whether the client begins with a TLS handshake, for ports that also accept plain connections.
/// False for a client that sends nothing within the timeout of a handshake.
pub async fn begins_handshake(socket: &impl Socket) -> bool {
    let first = tokio::time::timeout(HANDSHAKE_TIMEOUT, socket.first_byte()).await;
    matches!(first, Ok(Ok(Some(HANDSHAKE_RECORD_TYPE))))
}

/// Accepts TLS connections from clients. Clones share the files' contents.
#[derive(Clone)]
pub struct Acceptor {
    /// An in-progress handshake keeps the value that it started with.
    shared: Arc<Mutex<Arc<Shared>>>,
    timeout: Duration,
    checks_client_san: bool,
}

struct Shared {
    options: Options,
    protocols: Vec<Vec<u8>>,
    identity: Arc<Identity>,
    /// `None` if client certificates are not requested.
    authorities: Option<ClientAuthorities>,
    crl: Option<Revocations>,
    cached_config: Mutex<CachedConfig>,
}

/// The CAs whose certificates may connect.
enum ClientAuthorities {
    Bundle(Bundle),
    System(Arc<Authorities>),
}

impl ClientAuthorities {
    /// Returns `None` if the options ask for no client certificate.
    fn read(options: &Options) -> Result<Option<Self>, Error> {
        let bundle = Bundle::read(options)?;
        if bundle.is_some() || !options.client_cert_auth {
            return Ok(bundle.map(Self::Bundle));
        }
        // DIFF(etcd): etcd then admits any client with a certificate of a public CA.
        if options.allowed_common_names.is_empty() && options.allowed_host_names.is_empty() {
            let text = "client certificates cannot be verified without a CA bundle";
            return Err(Error::Options(text.to_owned()));
        }
        // As in Go, the handshake does not list the system's CAs.
        let authorities = Authorities { subjects: Vec::new(), ..crate::system::authorities() };
        Ok(Some(Self::System(Arc::new(authorities))))
    }

    fn get(&self) -> Arc<Authorities> {
        match self {
            Self::Bundle(bundle) => bundle.get(),
            Self::System(authorities) => Arc::clone(authorities),
        }
    }
}

/// The configuration, and the CAs for which it was made.
struct CachedConfig {
    authorities: Option<Arc<Authorities>>,
    sessions: Arc<SessionValidity>,
    config: Arc<ServerConfig>,
    /// For clients that prefer P-384 or P-521. It shares the sessions of `config`.
    large_curve_config: Arc<ServerConfig>,
}

impl CachedConfig {
    fn new(
        options: &Options,
        protocols: &[Vec<u8>],
        identity: &Arc<Identity>,
        authorities: Option<Arc<Authorities>>,
    ) -> Result<Self, Error> {
        let sessions = Arc::<SessionValidity>::default();
        let verifier =
            client_verifier(options, authorities.clone(), Arc::clone(&sessions), <[u8]>::to_vec);
        let ticketer = Ticketer::new().map_err(config_error)?;
        let config_with = |provider: CryptoProvider| -> Result<ServerConfig, Error> {
            let mut config =
                base_config(options, protocols, identity, provider, Arc::clone(&verifier))?;
            config.ticketer = Arc::clone(&ticketer);
            config.send_tls13_tickets = 1;
            Ok(config)
        };
        let config = Arc::new(config_with(key_exchange::without_large_curves(options.provider()))?);
        let mut large_curve_config = config_with(options.provider())?;
        large_curve_config.session_storage = Arc::clone(&config.session_storage);
        Ok(Self { authorities, sessions, config, large_curve_config: Arc::new(large_curve_config) })
    }

    /// The configuration for a client that offers these groups.
    fn config(&self, offered_groups: &[NamedGroup]) -> Arc<ServerConfig> {
        let prefers_large_curve = key_exchange::prefers_large_curve(offered_groups);
        Arc::clone(if prefers_large_curve { &self.large_curve_config } else { &self.config })
    }
}

/// The rejection of a client's connection.
#[derive(Debug)]
pub struct Refused {
    /// The server name (SNI) that the client sent, if any.
    pub server_name: String,
    /// The IP and DNS SANs of the client's certificate, if the handshake got that far.
    pub names: Option<(Vec<IpAddr>, Vec<String>)>,
    /// The reason, as Go reports it.
    pub error: io::Error,
}

impl Refused {
    /// Logs that the client at `remote` was rejected, with the fields that etcd logs and this
    /// `message`.
    pub fn log(&self, remote: &dyn std::fmt::Display, message: &str) {
        let Self { server_name, names, error } = self;
        if let Some((addresses, names)) = names {
            warn!(
                "remote-addr" = %remote,
                "server-name" = server_name,
                "ip-addresses" = ?addresses,
                "dns-names" = ?names,
                %error,
                "{message}"
            );
        } else if error.kind() == io::ErrorKind::UnexpectedEof {
            // Logged at debug level only, because port probes would fill the log.
            debug!("remote-addr" = %remote, "server-name" = server_name, %error, "{message}");
        } else {
            warn!("remote-addr" = %remote, "server-name" = server_name, %error, "{message}");
        }
    }
}

impl std::fmt::Debug for Acceptor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Acceptor").field("options", &self.shared().options).finish_non_exhaustive()
    }
}

impl Acceptor {
    /// Reads the files. `protocols` are the ALPN protocols of the server, the preferred one first;
    /// a client that offers only others is rejected.
    ///
    /// # Errors
    /// If a file is missing or invalid, or the options contradict each other.
    pub fn new(options: &Options, protocols: &[&str]) -> Result<Self, Error> {
        crate::check_process_godebug()?;
        check_pairs(options)?;
        let (Some(cert), Some(key)) = (&options.cert, &options.key) else {
            return Err(Error::Options(
                "KeyFile and CertFile must both be present[key: , cert: ]".to_owned(),
            ));
        };
        if !options.allowed_common_names.is_empty() && !options.allowed_host_names.is_empty() {
            return Err(Error::Options(format!(
                "AllowedCNs and AllowedHostnames are mutually exclusive (cns={:?}, hostnames={:?})",
                options.allowed_common_names, options.allowed_host_names
            )));
        }
        let identity = Arc::new(Identity::read(options, (cert, key), "peer")?);
        if let (Some(cert), Some(key)) = (&options.client_cert, &options.client_key) {
            // Only connections to other servers use this pair, but an error in it must be found
            // when the process starts.
            Identity::read(options, (cert, key), "client")?;
        }
        let authorities = ClientAuthorities::read(options)?;
        let protocols: Vec<Vec<u8>> =
            protocols.iter().map(|protocol| protocol.as_bytes().to_vec()).collect();
        let trusted = authorities.as_ref().map(ClientAuthorities::get);
        let current = Mutex::new(CachedConfig::new(options, &protocols, &identity, trusted)?);
        let revoked = Revocations::read(options)?;
        let shared = Shared {
            options: options.clone(),
            protocols,
            identity,
            authorities,
            crl: revoked,
            cached_config: current,
        };
        let shared = Arc::new(Mutex::new(Arc::new(shared)));
        Ok(Self { shared, timeout: HANDSHAKE_TIMEOUT, checks_client_san: false })
    }

    /// Switches this acceptor and its clones to the files and options of `other`, starting with the
    /// next handshake. Earlier sessions cannot be resumed.
    pub fn replace(&self, other: &Self) {
        let shared = other.shared();
        *self.shared.lock() = shared;
    }

    /// When the server's own certificates and those of its CA bundle expire. Files that have
    /// changed are reloaded.
    pub(crate) fn expiries(&self) -> Vec<Expiry> {
        let shared = self.shared();
        let mut expiries = shared.identity.expiries();
        if let Some(ClientAuthorities::Bundle(bundle)) = &shared.authorities {
            expiries.extend(bundle.expiries());
        }
        expiries
    }

    /// Renews the certificate if it is self-signed and expires soon.
    pub(crate) fn renew(&self) {
        self.shared().options.renew(Vec::new());
    }

    fn shared(&self) -> Arc<Shared> {
        Arc::clone(&self.shared.lock())
    }

    /// Rejects clients whose source address does not match their certificate's SANs, as etcd does
    /// for peers, unless the options disable the check.
    #[must_use]
    pub fn checking_origin(self) -> Self {
        Self { checks_client_san: !self.shared().options.skip_client_san_verification, ..self }
    }

    /// Changes the timeout for the handshake.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Performs the handshake with a client that has just connected. Until the client sends
    /// something, this takes no memory.
    ///
    /// # Errors
    /// If the client is rejected.
    pub async fn accept<S: Socket>(&self, mut socket: S) -> Result<Stream<S>, Refused> {
        let rejected = |error| Refused { server_name: String::new(), names: None, error };
        let deadline = Instant::now() + self.timeout;
        match tokio::time::timeout_at(deadline, socket.first_byte()).await {
            Ok(Ok(Some(HANDSHAKE_RECORD_TYPE))) => {}
            Ok(Ok(Some(_))) => {
                // Unread input would make the kernel reset the connection, where etcd closes it.
                let _ = socket.read(&mut [0; DRAIN_BYTES_MAX]).await;
                return Err(rejected(io::Error::other(NO_HANDSHAKE)));
            }
            Ok(Ok(None)) => return Err(rejected(translate(io::ErrorKind::UnexpectedEof.into()))),
            Ok(Err(error)) => return Err(rejected(error)),
            Err(_) => return Err(rejected(timed_out())),
        }
        // The state of a handshake takes memory, so it is allocated only now that the client has
        // sent something.
        Box::pin(self.accept_handshake(socket, deadline)).await
    }

    /// The part of [`Acceptor::accept`] that follows the client's first byte.
    async fn accept_handshake<S: Socket>(
        &self,
        socket: S,
        deadline: Instant,
    ) -> Result<Stream<S>, Refused> {
        let shared = self.shared();
        let mut server_name = String::new();
        let handshake = Box::pin(Self::perform_handshake(&shared, socket, &mut server_name));
        let result = match tokio::time::timeout_at(deadline, permit::run(handshake)).await {
            Ok(result) => result.map_err(translate),
            Err(_) => Err(timed_out()),
        };
        let stream = match result {
            Ok(stream) => stream,
            Err(error) => return Err(Refused { server_name, names: None, error }),
        };
        let (socket, connection) = stream.get_ref();
        let chain = connection.peer_certificates().unwrap_or_default();
        let Some(leaf) = chain.first() else { return Ok(Stream::new((*stream).into(), None)) };
        let certificate = match Certificate::parse(leaf) {
            Ok(certificate) => certificate,
            Err(error) => {
                return Err(Refused { server_name, names: None, error: io::Error::other(error) });
            }
        };
        let source_ip = socket.address();
        match self.check(&shared, chain, &certificate, source_ip, deadline).await {
            Ok(()) => Ok(Stream::new((*stream).into(), Some(certificate.common_name()))),
            Err(text) => {
                if connection.handshake_kind() == Some(HandshakeKind::Resumed) {
                    shared.invalidate_sessions();
                }
                let names =
                    Some((certificate.addresses().to_vec(), certificate.dns_names().to_vec()));
                Err(Refused { server_name, names, error: io::Error::other(text) })
            }
        }
    }

    /// The state of a connection is boxed, so that the futures of a client that stalls in its
    /// `ClientHello` do not reserve room for several copies of it.
    async fn perform_handshake<S: Socket>(
        shared: &Shared,
        mut socket: S,
        server_name: &mut String,
    ) -> io::Result<Box<tokio_rustls::server::TlsStream<S>>> {
        let hello = match hello::read(&mut socket).await? {
            Hello::Valid(accepted) => accepted,
            Hello::InvalidSni(received) => {
                let groups = hello::offered_groups(&received).await.unwrap_or_default();
                let config = shared.config_for_invalid_sni(&groups).map_err(io::Error::other)?;
                let accepting = hello::accept_invalid_sni(socket, &received, config, server_name);
                return Box::pin(accepting).await.map(Box::new);
            }
        };
        if let Some(name) = hello.client_hello().server_name() {
            name.clone_into(server_name);
        }
        let offered_groups = hello.client_hello().named_groups().unwrap_or_default();
        let config = shared.config(UnixTime::now(), offered_groups).map_err(io::Error::other)?;
        let accepting = Box::pin(StartHandshake::from_parts(*hello, socket).into_stream(config));
        accepting.await.map(Box::new)
    }

    /// Checks a client's certificate on every connection. This includes resumed sessions, for which
    /// rustls does not verify the certificate again.
    async fn check(
        &self,
        shared: &Shared,
        chain: &[CertificateDer<'_>],
        certificate: &Certificate,
        source_ip: Option<IpAddr>,
        deadline: Instant,
    ) -> Result<(), String> {
        if self.checks_client_san
            && let Some(source_ip) = source_ip
        {
            client_san::check(
                certificate,
                source_ip.to_canonical(),
                &client_san::SystemResolver { deadline },
            )
            .await?;
        }
        match &shared.crl {
            Some(revoked) => revoked.check(chain).await,
            None => Ok(()),
        }
    }

    #[cfg(test)]
    pub(crate) fn config_at(&self, now: UnixTime) -> Arc<ServerConfig> {
        self.shared().config(now, &[]).expect("a configuration")
    }
}

impl Shared {
    /// Prevents all existing sessions from being resumed. A resumed session keeps the certificate
    /// of its first handshake; if that is rejected now, the client may have a new one, and must be
    /// asked for it.
    fn invalidate_sessions(&self) {
        self.cached_config.lock().authorities = None;
    }

    /// The configuration for the current CAs. When they change, or a verified certificate expires,
    /// the sessions from before cannot be resumed.
    fn config(
        &self,
        now: UnixTime,
        offered_groups: &[NamedGroup],
    ) -> Result<Arc<ServerConfig>, Error> {
        let Some(authorities) = &self.authorities else {
            return Ok(self.cached_config.lock().config(offered_groups));
        };
        let trusted = authorities.get();
        let mut current = self.cached_config.lock();
        if !current.authorities.as_ref().is_some_and(|previous| Arc::ptr_eq(previous, &trusted))
            || !current.sessions.may_resume(now)
        {
            *current =
                CachedConfig::new(&self.options, &self.protocols, &self.identity, Some(trusted))?;
        }
        Ok(current.config(offered_groups))
    }

    /// A configuration for one handshake of [`hello::accept_invalid_sni`]. Its session cannot be
    /// resumed.
    fn config_for_invalid_sni(
        &self,
        offered_groups: &[NamedGroup],
    ) -> Result<Arc<ServerConfig>, Error> {
        let Self { options, protocols, identity, .. } = self;
        let authorities = self.authorities.as_ref().map(ClientAuthorities::get);
        let verifier = client_verifier(options, authorities, Arc::default(), transcript::restored);
        let mut provider = options.provider();
        if !key_exchange::prefers_large_curve(offered_groups) {
            provider = key_exchange::without_large_curves(provider);
        }
        let provider = transcript::provider(provider);
        let mut config = base_config(options, protocols, identity, provider, verifier)?;
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(Arc::new(config))
    }
}

fn client_verifier(
    options: &Options,
    authorities: Option<Arc<Authorities>>,
    sessions: Arc<SessionValidity>,
    as_signed: fn(&[u8]) -> Vec<u8>,
) -> Arc<dyn ClientCertVerifier> {
    let Some(authorities) = authorities else { return Arc::new(NoClientAuth) };
    let allowed_names = AllowedNames::of(options);
    Arc::new(ClientVerifier { authorities, allowed_names, sessions, as_signed })
}

/// A configuration without the settings for resuming sessions.
fn base_config(
    options: &Options,
    protocols: &[Vec<u8>],
    identity: &Arc<Identity>,
    provider: CryptoProvider,
    verifier: Arc<dyn ClientCertVerifier>,
) -> Result<ServerConfig, Error> {
    let mut config = ServerConfig::builder_with_provider(Arc::new(provider))
        .with_protocol_versions(&options.versions()?)
        .map_err(config_error)?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(Arc::clone(identity) as Arc<dyn ResolvesServerCert>);
    config.alpn_protocols = protocols.to_vec();
    Ok(config)
}

fn config_error(error: rustls::Error) -> Error {
    Error::Options(format!("tls: {error}"))
}

fn timed_out() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "i/o timeout")
}
