//! Rejects settings that restrict who may connect, if no port would enforce them.
//!
//! A certificate or a CA bundle alone restricts no caller, so it may stand beside plain URLs.
//!
//! DIFF(etcd): etcd starts with each of these configurations, and admits strangers.

use cluster::Url;
use tls::Options;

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
    /// Checks that the member can enforce each setting that restricts who may connect, such as
    /// `--client-cert-auth`. The check reads no file.
    ///
    /// # Errors
    /// Names a setting that would be ignored, and what to change.
    #[doc(hidden)]
    pub fn check_enforcement(&self) -> Result<(), LaunchError> {
        CLIENTS
            .check(&self.client_tls, self.client_auto_tls, self.has_client_tls_url())
            .and_then(|()| {
                PEERS.check(&self.peer_security, self.peer_auto_tls, self.has_peer_tls_url())
            })
            .map_err(LaunchError::Unenforced)
    }

    /// Whether a listener uses the TLS settings for clients. Those for metrics do so, too.
    #[doc(hidden)]
    #[must_use]
    pub fn has_client_tls_url(&self) -> bool {
        [&self.listen_client_urls, &self.listen_client_http_urls, &self.listen_metrics_urls]
            .into_iter()
            .flatten()
            .any(Url::is_secure)
    }

    /// Whether a listener uses the TLS settings for peers.
    #[doc(hidden)]
    #[must_use]
    pub fn has_peer_tls_url(&self) -> bool {
        self.listen_peer_urls.iter().any(Url::is_secure)
    }
}

impl Flags {
    /// Checks that the listeners ask for a certificate if a setting restricts who may connect.
    fn check(&self, options: &Options, auto_tls: bool, has_tls_url: bool) -> Result<(), String> {
        // Templates give these lists as empty strings when TLS is off.
        let has_names = |names: &[String]| names.iter().any(|name| !name.is_empty());
        let has_common_names = has_names(&options.allowed_common_names);
        let has_host_names = has_names(&options.allowed_host_names);
        let restrictions = [
            (self.client_cert_auth, options.client_cert_auth),
            (self.crl, options.crl.is_some()),
            (self.allowed_common_names, has_common_names),
            (self.allowed_host_names, has_host_names),
        ];
        let Some((flag, _)) = restrictions.into_iter().find(|(_, is_given)| *is_given) else {
            return Ok(());
        };
        if auto_tls && !options.has_cert() {
            return Err(format!(
                "{flag} would be ignored, because {} asks nobody for a certificate; give {} instead, or remove {flag}",
                self.auto_tls, self.key_pair
            ));
        }
        if !has_tls_url {
            return Err(format!(
                "{flag} would be ignored, because no URL in {} has TLS; use https:// there, or remove {flag}",
                self.urls
            ));
        }
        // A stranger can get a certificate from the system's CAs, but not one with an allowed name.
        let uses_system_cas = options.client_cert_auth && (has_common_names || has_host_names);
        if options.trusted_ca.is_none() && !uses_system_cas {
            return Err(format!(
                "{flag} needs the CAs whose certificates may connect; name them with {}, or remove {flag}",
                self.trusted_ca
            ));
        }
        Ok(())
    }
}
