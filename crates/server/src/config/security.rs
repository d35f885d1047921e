//! TLS at all ports, and etcd's checks of URLs against certificates.

use platform::OsDisk;
use tls::{Acceptor, InUse, Options};
use tracing::{info, warn};
use transport::Tls;

use crate::config::local_address;
use crate::error::LaunchError;
use crate::{Config, Discovery, Url};

/// The protocols that are offered to clients over TLS, the preferred one first.
const PROTOCOLS: &[&str] = &["h2", "http/1.1"];

/// The TLS settings of each kind of port.
#[derive(Clone, Debug)]
pub(crate) struct Security {
    /// `None` without a certificate.
    pub(crate) clients: Option<Acceptor>,
    /// The same for the metrics ports, where etcd also verifies the client's source address.
    pub(crate) metrics: Option<Acceptor>,
    /// For both directions. Without a certificate, this member can only connect to others.
    pub(crate) peers: Tls,
}

impl Security {
    /// Reads the certificates, or creates them, checks that the URLs can be served, and warns about
    /// certificates that expire soon.
    pub(crate) fn load(config: &Config) -> Result<Self, LaunchError> {
        config.check_enforcement()?;
        let peers = peer_tls(config)?;
        let clients = client_options(config)?;
        check_client_urls(config, &clients)?;
        // As in etcd, files are not read if no URL needs them.
        let clients = if config.has_client_tls_url() {
            Some(Acceptor::new(&clients, PROTOCOLS).map_err(tls_error)?)
        } else {
            None
        };
        let metrics = clients.clone().map(Acceptor::checking_origin);
        let security = Self { clients, metrics, peers };
        security.certificates().check();
        Ok(security)
    }

    /// The certificates of all ports.
    pub(crate) fn certificates(&self) -> InUse {
        self.peers.certificates().with_acceptor(self.clients.as_ref())
    }

    /// Makes all ports use the files of this configuration from the next handshake on, if all files
    /// can be used.
    pub(crate) fn replace(&self, config: &Config) -> Result<(), LaunchError> {
        let new = Self::load(config)?;
        if let (Some(clients), Some(new)) = (&self.clients, &new.clients) {
            // The acceptor for metrics is a clone of this one.
            clients.replace(new);
        }
        self.peers.replace(&new.peers);
        Ok(())
    }
}

fn tls_error(error: tls::Error) -> LaunchError {
    LaunchError::Tls(error.to_string())
}

/// Reads the certificates for peers, or creates them.
pub(crate) fn peer_tls(config: &Config) -> Result<Tls, LaunchError> {
    let options = peer_options(config)?;
    check_peer_urls(config, &options)?;
    Ok(Tls::new(&options).map_err(tls_error)?.connecting_from(local_address::choose(config)))
}

fn peer_options(config: &Config) -> Result<Options, LaunchError> {
    let configured = config.peer_security.clone();
    let urls = config.listen_peer_urls.iter();
    let mut options = or_self_signed(config, configured, config.peer_auto_tls, "peer", urls)?;
    options.share_pipes_with(&config.client_tls);
    // A forged SRV record could name any host that has a public certificate. So without a dedicated
    // CA, discovered peers need a certificate for the domain, as in etcd.
    if let Some(Discovery::Dns { domain, .. }) = &config.discovery
        && options.trusted_ca.is_none()
        && !wal::exists(&OsDisk, &config.wal_dir()).unwrap_or(false)
    {
        options.server_name = Some(domain.clone());
    }
    if options.has_cert() {
        info!("tls-info" = options.to_string(), "starting with peer TLS");
    }
    Ok(options)
}

fn client_options(config: &Config) -> Result<Options, LaunchError> {
    let urls = config.listen_client_urls.iter().chain(&config.listen_client_http_urls);
    let configured = config.client_tls.clone();
    let options = or_self_signed(config, configured, config.client_auto_tls, "client", urls)?;
    if options.has_cert() {
        info!("tls-info" = options.to_string(), "starting with client TLS");
    }
    Ok(options)
}

/// The given options, or options with a self-signed certificate.
fn or_self_signed<'a>(
    config: &Config,
    configured: Options,
    auto_tls: bool,
    side: &str,
    urls: impl Iterator<Item = &'a Url>,
) -> Result<Options, LaunchError> {
    if !auto_tls {
        return Ok(configured);
    }
    if configured.has_cert() {
        warn!("ignoring {side} auto TLS since certs given");
        return Ok(configured);
    }
    if configured.trusted_ca.is_some() {
        warn!("ignoring the {side} CA bundle, because auto TLS asks nobody for a certificate");
    }
    let dir = config.data_dir().join("fixtures").join(side);
    // As in etcd, `unixs://name:1` gives a name too, but the path of a socket does not.
    let hosts: Vec<&str> = urls.filter_map(|url| url.address().split('/').next()).collect();
    let mut self_signed = Options::self_signed(&dir, &hosts, config.self_signed_cert_validity)
        .map_err(|error| {
            LaunchError::Tls(format!("failed to get {side} self-signed certs: {error}"))
        })?;
    self_signed.cipher_suites = configured.cipher_suites;
    self_signed.min_version = configured.min_version;
    self_signed.max_version = configured.max_version;
    Ok(self_signed)
}

fn check_peer_urls(config: &Config, options: &Options) -> Result<(), LaunchError> {
    for url in &config.listen_peer_urls {
        if url.is_secure() && !options.has_cert() {
            return Err(LaunchError::Tls(format!(
                "cannot listen on TLS for {}: KeyFile and CertFile are not presented",
                url.address()
            )));
        }
        if url.is_secure() || url.is_unix() {
            continue;
        }
        let url = url.to_string();
        if options.has_cert() {
            warn!(
                "peer-url" = url,
                "scheme is HTTP while key and cert files are present; ignoring key and cert files"
            );
        }
        if options.client_cert_auth {
            warn!(
                "peer-url" = url,
                "scheme is HTTP while --peer-client-cert-auth is enabled; ignoring client cert auth for this URL"
            );
        }
    }
    Ok(())
}

fn check_client_urls(config: &Config, options: &Options) -> Result<(), LaunchError> {
    for url in config.listen_client_urls.iter().chain(&config.listen_client_http_urls) {
        if url.is_secure() && !options.has_cert() {
            return Err(LaunchError::Tls(format!(
                "TLS key/cert (--cert-file, --key-file) must be provided for client url {url} with HTTPS scheme"
            )));
        }
        if url.is_secure() {
            continue;
        }
        let url = url.to_string();
        if options.has_cert() {
            warn!(
                "client-url" = url,
                "scheme is http or unix while key and cert files are present; ignoring key and cert files"
            );
        }
        if options.client_cert_auth {
            warn!(
                "client-url" = url,
                "scheme is http or unix while --client-cert-auth is enabled; ignoring client cert auth for this URL"
            );
        }
    }
    if config.listen_metrics_urls.iter().any(Url::is_secure) && !options.has_cert() {
        let text =
            "client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure url";
        return Err(LaunchError::Tls(text.to_owned()));
    }
    Ok(())
}
