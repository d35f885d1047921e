//! Rejects TLS settings that no port would enforce.
//!
//! DIFF(etcd): etcd starts with each of these configurations, and admits strangers.

use cluster::Url;
use tls::Options;

use crate::config::options;
use crate::{Config, LaunchError};

/// The names of the flags of one side, which is that of the clients or of the peers.
struct Flags {
    urls: &'static str,
    key_pair: &'static str,
    auto_tls: &'static str,
    trusted_ca: &'static str,
    client_cert_auth: &'static str,
    crl: &'static str,
    allowed_common_names: &'static str,
    allowed_host_names: &'static str,
}

const CLIENTS: Flags = Flags {
    urls: "--listen-client-urls",
    key_pair: "--cert-file and --key-file",
    auto_tls: "--auto-tls",
    trusted_ca: "--trusted-ca-file",
    client_cert_auth: "--client-cert-auth",
    crl: "--client-crl-file",
    allowed_common_names: "client-transport-security.allowed-cn",
    allowed_host_names: "--client-cert-allowed-hostname",
};

const PEERS: Flags = Flags {
    urls: "--listen-peer-urls",
    key_pair: "--peer-cert-file and --peer-key-file",
    auto_tls: "--peer-auto-tls",
    trusted_ca: "--peer-trusted-ca-file",
    client_cert_auth: "--peer-client-cert-auth",
    crl: "--peer-crl-file",
    allowed_common_names: "--peer-cert-allowed-cn",
    allowed_host_names: "--peer-cert-allowed-hostname",
};

impl Config {
    /// Runs the startup checks that each setting of TLS and authentication would take effect. This
    /// reads no file.
    ///
    /// # Errors
    /// Names a setting that would be ignored, and what to change.
    #[doc(hidden)]
    pub fn check_enforcement(&self) -> Result<(), LaunchError> {
        self.check_tls_enforcement()?;
        options::login_options(self).check().map_err(options::login_error)
    }

    pub(super) fn check_tls_enforcement(&self) -> Result<(), LaunchError> {
        let has_client_tls =
            has_tls(&self.listen_client_urls) || has_tls(&self.listen_client_http_urls);
        CLIENTS
            .check(&self.client_tls, self.client_auto_tls, has_client_tls)
            .and_then(|()| self.check_client_files(has_client_tls))
            // Without a TLS listener, the files for peers still serve outgoing connections. A
            // cluster needs that while its members change to TLS one by one.
            .and_then(|()| {
                PEERS.check(
                    &self.peer_security,
                    self.peer_auto_tls,
                    has_tls(&self.listen_peer_urls),
                )
            })
            .map_err(LaunchError::Unenforced)
    }

    /// The files for clients serve only listeners, which include those for metrics.
    fn check_client_files(&self, has_client_tls: bool) -> Result<(), String> {
        let given = first_given([
            (CLIENTS.trusted_ca, self.client_tls.trusted_ca.is_some()),
            (CLIENTS.key_pair, self.client_tls.has_cert()),
            (CLIENTS.auto_tls, self.client_auto_tls),
        ]);
        match given {
            Some(flag) if !has_client_tls && !has_tls(&self.listen_metrics_urls) => {
                Err(CLIENTS.needs_tls_url(flag))
            }
            _ => Ok(()),
        }
    }
}

impl Flags {
    /// Checks that the listeners ask for a certificate if a setting restricts who may connect.
    fn check(&self, options: &Options, auto_tls: bool, has_tls_url: bool) -> Result<(), String> {
        // Templates give these lists as empty strings when TLS is off.
        let has_names = |names: &[String]| names.iter().any(|name| !name.is_empty());
        let restriction = first_given([
            (self.client_cert_auth, options.client_cert_auth),
            (self.crl, options.crl.is_some()),
            (self.allowed_common_names, has_names(&options.allowed_common_names)),
            (self.allowed_host_names, has_names(&options.allowed_host_names)),
        ]);
        let trusted_ca = options.trusted_ca.as_ref().map(|_| self.trusted_ca);
        let Some(flag) = restriction.or(trusted_ca) else { return Ok(()) };
        if auto_tls && !options.has_cert() {
            return Err(format!(
                "{flag} would be ignored, because {} asks nobody for a certificate; give {} instead, or remove {flag}",
                self.auto_tls, self.key_pair
            ));
        }
        if restriction.is_some() && !has_tls_url {
            return Err(self.needs_tls_url(flag));
        }
        if trusted_ca.is_none() {
            return Err(format!(
                "{flag} needs the CAs whose certificates may connect; name them with {}, or remove {flag}",
                self.trusted_ca
            ));
        }
        Ok(())
    }

    fn needs_tls_url(&self, flag: &str) -> String {
        format!(
            "{flag} would be ignored, because no URL in {} has TLS; use https:// there, or remove {flag}",
            self.urls
        )
    }
}

fn has_tls(urls: &[Url]) -> bool {
    urls.iter().any(Url::is_secure)
}

fn first_given<const N: usize>(flags: [(&'static str, bool); N]) -> Option<&'static str> {
    flags.into_iter().find_map(|(flag, is_given)| is_given.then_some(flag))
}
