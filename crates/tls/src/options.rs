//! TLS options of clients and servers: etcd's flags as data.

use std::fmt;
use std::path::{Path, PathBuf};

use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::{CipherSuite as Id, SupportedCipherSuite, SupportedProtocolVersion, version};

use crate::files::PipeCache;
use crate::memory::InMemoryFiles;
use crate::{Error, key_exchange, suites};

/// The options of a client or a server. With [`Options::default`], a client trusts the system's
/// CAs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Options {
    /// This side's certificate in PEM, followed by the intermediate certificates.
    pub cert: Option<PathBuf>,
    /// The key of `cert`.
    pub key: Option<PathBuf>,
    /// The certificate that a server presents, instead of `cert`, when it connects to other
    /// servers.
    pub client_cert: Option<PathBuf>,
    /// The key of `client_cert`.
    pub client_key: Option<PathBuf>,
    /// The CAs for the remote peer's certificate. Without it, a client trusts the system's CAs;
    /// with it, a server asks every client for a certificate.
    pub trusted_ca: Option<PathBuf>,
    /// For servers: require a verified client certificate (mTLS).
    pub client_cert_auth: bool,
    /// A CRL in DER or PEM; certificates with a serial number in it are rejected.
    pub crl: Option<PathBuf>,
    /// The common names that the remote peer may have; if empty, any. A client without `cert`
    /// ignores this.
    pub allowed_common_names: Vec<String>,
    /// The remote peer's certificate must be valid for one of these names or addresses; if empty,
    /// for any. A client without `cert` ignores this.
    pub allowed_host_names: Vec<String>,
    /// For servers: do not check that clients connect from an address for which their certificate
    /// is valid.
    pub skip_client_san_verification: bool,
    /// The TLS 1.2 suites to use; if empty, all secure ones. As in Go, those of TLS 1.3 cannot be
    /// chosen.
    pub cipher_suites: Vec<CipherSuite>,
    /// The minimum TLS version; 1.2 if `None`.
    pub min_version: Option<Version>,
    /// The maximum TLS version; 1.3 if `None`.
    pub max_version: Option<Version>,
    /// For clients: the name that the server's certificate must have, whatever host is connected
    /// to.
    pub server_name: Option<String>,
    /// For clients: accept any certificate of a server.
    pub insecure_skip_verify: bool,
    pub(crate) pipes: PipeCache,
    pub(crate) memory: InMemoryFiles,
    /// The validity in years with which `cert` is renewed, if it is self-signed.
    pub(crate) renewal_years: Option<u32>,
}

/// A version of TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Version {
    /// TLS 1.2.
    V12,
    /// TLS 1.3.
    V13,
}

impl Version {
    /// Parses a flag's value; an empty one means the default.
    ///
    /// # Errors
    /// etcd's error, if there is no such version.
    pub fn parse(text: &str) -> Result<Option<Self>, Error> {
        match text {
            "" => Ok(None),
            "TLS1.2" => Ok(Some(Self::V12)),
            "TLS1.3" => Ok(Some(Self::V13)),
            _ => Err(Error::Options(format!(
                "unexpected TLS version {text:?} (must be one of: TLS1.2, TLS1.3)"
            ))),
        }
    }
}

/// A cipher suite that this crate supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CipherSuite(Id);

/// Suites that Go supports if they are configured, and this crate does not: they are broken, or
/// have no forward secrecy.
const WEAK_SUITES: &[&str] = &[
    "TLS_RSA_WITH_RC4_128_SHA",
    "TLS_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA",
    "TLS_RSA_WITH_AES_256_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_ECDSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256",
];

impl CipherSuite {
    /// Whether Go has a suite of this name, even if this crate does not support it.
    #[must_use]
    pub fn is_known(name: &str) -> bool {
        WEAK_SUITES.contains(&name) || Self::parse(name).is_ok()
    }

    /// Parses a list of Go's names. Weak suites are left out, because the lists of hardening guides
    /// end with some; then a warning for the log is returned too. The result is empty only if
    /// `names` is, since an empty list allows all suites.
    ///
    /// # Errors
    /// If Go does not know a name, or all suites are weak.
    pub fn parse_list(names: &[impl AsRef<str>]) -> Result<(Vec<Self>, Option<String>), Error> {
        let (weak, supported): (Vec<&str>, Vec<&str>) =
            names.iter().map(AsRef::as_ref).partition(|name| WEAK_SUITES.contains(name));
        let usable = if supported.is_empty() { &weak } else { &supported };
        let suites = usable.iter().map(|name| Self::parse(name)).collect::<Result<_, _>>()?;
        let warning = format!(
            "skipping TLS cipher suites that are weak and not supported: {}",
            weak.join(", ")
        );
        Ok((suites, if weak.is_empty() { None } else { Some(warning) }))
    }

    /// Returns Go's name for a suite's number, if Go has such a suite.
    #[must_use]
    pub fn name_of(number: u16) -> Option<String> {
        let name = Id::from(number).as_str()?.replace("TLS13_", "TLS_");
        if Self::is_known(&name) { Some(name) } else { None }
    }

    /// Returns the suite with this name in Go.
    ///
    /// # Errors
    /// If Go knows no such suite (the message is etcd's), or if this crate does not support it.
    // DIFF(etcd): suites with CBC, RC4 or 3DES, and those without an ephemeral key exchange, are
    // never used.
    pub fn parse(name: &str) -> Result<Self, Error> {
        let id = match name {
            "TLS_AES_128_GCM_SHA256" => Id::TLS13_AES_128_GCM_SHA256,
            "TLS_AES_256_GCM_SHA384" => Id::TLS13_AES_256_GCM_SHA384,
            "TLS_CHACHA20_POLY1305_SHA256" => Id::TLS13_CHACHA20_POLY1305_SHA256,
            "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256" => {
                Id::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256
            }
            "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384" => {
                Id::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384
            }
            "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256" => Id::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
            "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384" => Id::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,
            "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256"
            | "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305" => {
                Id::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256
            }
            "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256"
            | "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305" => {
                Id::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256
            }
            name if WEAK_SUITES.contains(&name) => {
                return Err(Error::Options(format!(
                    "TLS cipher suite {name:?} is weak and not supported; leave it out, or use \
                     TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256 or TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"
                )));
            }
            name => return Err(Error::Options(format!("unexpected TLS cipher suite {name:?}"))),
        };
        Ok(Self(id))
    }
}

/// Prints the files as in etcd's log.
impl fmt::Display for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path =
            |path: &Option<PathBuf>| path.as_deref().unwrap_or(Path::new("")).display().to_string();
        write!(
            f,
            "cert = {}, key = {}, client-cert={}, client-key={}, trusted-ca = {}, client-cert-auth = {}, crl-file = {}",
            path(&self.cert),
            path(&self.key),
            path(&self.client_cert),
            path(&self.client_key),
            path(&self.trusted_ca),
            self.client_cert_auth,
            path(&self.crl)
        )
    }
}

impl Options {
    /// Whether there is a certificate or a key. If so, etcd uses TLS on the port.
    #[must_use]
    pub fn has_cert(&self) -> bool {
        self.cert.is_some() || self.key.is_some()
    }

    /// The cryptography provider, with Go's groups and restricted to the chosen suites.
    pub(crate) fn provider(&self) -> CryptoProvider {
        let mut provider = aws_lc_rs::default_provider();
        provider.kx_groups = key_exchange::groups();
        provider.cipher_suites.clone_from(&suites::ALL);
        if !self.cipher_suites.is_empty() {
            provider.cipher_suites.retain(|suite| match suite {
                SupportedCipherSuite::Tls13(_) => true,
                SupportedCipherSuite::Tls12(_) => {
                    self.cipher_suites.contains(&CipherSuite(suite.suite()))
                }
            });
        }
        provider
    }

    /// The TLS versions to use.
    pub(crate) fn versions(&self) -> Result<Vec<&'static SupportedProtocolVersion>, Error> {
        let min = self.min_version.unwrap_or(Version::V12);
        let max = self.max_version.unwrap_or(Version::V13);
        if min > max {
            return Err(Error::Options("min version is greater than max version".to_owned()));
        }
        let all = [(Version::V12, &version::TLS12), (Version::V13, &version::TLS13)];
        let enabled = all.into_iter().filter(|(version, _)| (min..=max).contains(version));
        Ok(enabled.map(|(_, version)| version).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suites_have_gos_names() {
        let text = |name: &str| match CipherSuite::parse(name) {
            Ok(suite) => format!("{:?}", suite.0),
            Err(error) => error.to_string(),
        };
        assert_eq!(
            text("TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305"),
            "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256"
        );
        assert_eq!(text("TLS_AES_128_GCM_SHA256"), "TLS13_AES_128_GCM_SHA256");
        assert_eq!(text("nonsense"), "unexpected TLS cipher suite \"nonsense\"");
        for weak in WEAK_SUITES {
            assert!(text(weak).contains("is weak and not supported"), "{weak}");
        }
    }

    #[test]
    fn weak_suites_are_skipped_while_a_good_one_remains() {
        let good = "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256";
        let list =
            |names: &[&str]| CipherSuite::parse_list(names).map_err(|error| error.to_string());
        assert_eq!(list(&[]), Ok((Vec::new(), None)));
        for weak in WEAK_SUITES {
            let (suites, warning) = list(&[weak, good, weak]).expect(weak);
            assert_eq!(list(&[good]), Ok((suites, None)));
            assert!(warning.expect("a warning").contains(weak));
            assert!(list(&[weak]).expect_err(weak).contains("is weak"));
            assert!(list(&[weak, good, "typo"]).expect_err(weak).contains("unexpected"));
        }
    }

    #[test]
    fn every_suite_of_go_has_a_number() {
        assert_eq!((0..=u16::MAX).filter_map(CipherSuite::name_of).count(), WEAK_SUITES.len() + 9);
    }

    #[test]
    fn only_the_suites_of_tls_1_2_are_chosen() {
        let suite = CipherSuite::parse("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256").expect("a suite");
        let options = Options { cipher_suites: vec![suite], ..Options::default() };
        let suites = options.provider().cipher_suites;
        let old = |suite: &&SupportedCipherSuite| matches!(suite, SupportedCipherSuite::Tls12(_));
        assert_eq!(suites.iter().filter(old).count(), 1);
        assert_eq!(suites.len(), 4);
    }
}
