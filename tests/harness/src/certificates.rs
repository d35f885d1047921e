//! Generates client and server certificates: a CA, certificates signed by it, and certificates that
//! must be rejected.

use std::error::Error;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, KeyUsagePurpose,
    SerialNumber, date_time_ymd,
};
use rustls::client::Resumption;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};
use testkit::authority::{self, Authority, PemFolder};
use tokio_rustls::TlsConnector;

/// The serial number of the certificate in the revocation list.
const REVOKED: u64 = 666;

/// A directory of PEM files: `NAME.crt` and `NAME.key` for each of these certificates, and
/// `revoked.crl`.
///
/// | name | what it is |
/// |---|---|
/// | `ca` | the authority that has signed all others, except for those in the last two rows |
/// | `server` | for `localhost`, 127.0.0.1 and ::1, for servers and clients |
/// | `server2` | the same with the common name `server2` |
/// | `server-only` | the same, which must not be used by clients |
/// | `root`, `alice` | clients whose common names are users |
/// | `unnamed` | a client without a common name |
/// | `host` | a client named `client.example` |
/// | `local` | a member for `localhost` by its name alone |
/// | `misnamed` | a member of another address |
/// | `expired`, `future`, `revoked` | clients that must be rejected |
/// | `expired-server` | the same as `server`, but expired |
/// | `stranger-ca`, `stranger` | another authority, and a client that it has signed |
/// | `self` | a client that has signed itself |
#[derive(Clone, Debug)]
pub struct Certificates {
    dir: PemFolder,
}

/// The contents of a certificate.
struct Spec<'a> {
    name: &'a str,
    common_name: &'a str,
    hosts: &'a [&'a str],
    /// The years in which its validity begins and ends.
    valid: Range<i32>,
    usages: &'a [ExtendedKeyUsagePurpose],
}

const fn client<'a>(name: &'a str, common_name: &'a str) -> Spec<'a> {
    Spec { name, common_name, hosts: &[], valid: VALID, usages: CLIENT }
}

const fn member<'a>(name: &'a str, common_name: &'a str, hosts: &'a [&'a str]) -> Spec<'a> {
    Spec { name, common_name, hosts, valid: VALID, usages: BOTH }
}

const CLIENT: &[ExtendedKeyUsagePurpose] = &[ExtendedKeyUsagePurpose::ClientAuth];
const SERVER: &[ExtendedKeyUsagePurpose] = &[ExtendedKeyUsagePurpose::ServerAuth];
const BOTH: &[ExtendedKeyUsagePurpose] =
    &[ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
const LOOPBACK_HOSTS: &[&str] = &["localhost", "127.0.0.1", "::1"];
const VALID: Range<i32> = 2020..2100;

const SIGNED: [Spec<'_>; 13] = [
    member("server", "server", LOOPBACK_HOSTS),
    member("server2", "server2", LOOPBACK_HOSTS),
    Spec { usages: SERVER, ..member("server-only", "server", LOOPBACK_HOSTS) },
    client("root", "root"),
    client("alice", "alice"),
    client("unnamed", ""),
    Spec { hosts: &["client.example"], ..client("host", "host") },
    member("local", "local", &["localhost"]),
    member("misnamed", "misnamed", &["192.0.2.1"]),
    Spec { valid: 2020..2021, ..client("expired", "root") },
    Spec { valid: 2099..2100, ..client("future", "root") },
    client("revoked", "root"),
    Spec { valid: 2020..2021, ..member("expired-server", "server", LOOPBACK_HOSTS) },
];

impl Certificates {
    /// Makes all certificates in a directory.
    pub fn make(dir: &Path) -> Result<Self, String> {
        let created = PemFolder::create(dir).map_err(|e| format!("{}: {e}", dir.display()));
        let certificates = Self { dir: created? };
        certificates.write_all().map_err(|e| format!("no certificates: {e}"))?;
        Ok(certificates)
    }

    fn write_all(&self) -> Result<(), Box<dyn Error>> {
        let ca = self.authority("ca")?;
        for (number, spec) in SIGNED.iter().enumerate() {
            let serial = if spec.name == "revoked" { REVOKED } else { 100 + number as u64 };
            self.dir.write(spec.name, ca.sign(&params(spec, serial)))?;
        }
        let untrusted_ca = self.authority("stranger-ca")?;
        self.dir.write("stranger", untrusted_ca.sign(&params(&client("stranger", "root"), 1)))?;
        let key = authority::new_key();
        let self_signed = params(&client("self", "root"), 2).self_signed(&key)?;
        self.dir.write("self", (self_signed.pem(), key.serialize_pem()))?;
        Ok(self.dir.write_revoked(&ca.revoke([SerialNumber::from(REVOKED)], 2100)?)?)
    }

    fn authority(&self, name: &str) -> io::Result<Authority> {
        let mut ca_params = params(&Spec { usages: &[], ..client(name, name) }, 10);
        ca_params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        ca_params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let authority = Authority::with(name, |params| *params = ca_params);
        self.dir.write(name, (authority.pem.clone(), authority.issuer.key().serialize_pem()))?;
        Ok(authority)
    }

    pub fn folder(&self) -> &Path {
        self.dir.path()
    }

    pub fn crt(&self, name: &str) -> PathBuf {
        self.dir.crt(name)
    }

    pub fn key(&self, name: &str) -> PathBuf {
        self.dir.key(name)
    }

    /// Server flags for mTLS, which require a certificate from each client.
    pub fn server_flags(&self) -> Vec<String> {
        self.dir.flags("")
    }

    /// Server flags that let clients in without a certificate. If clients had certificates, the
    /// names in them would have to be names of users, and the gateway could not serve them.
    pub fn open_server_flags(&self) -> Vec<String> {
        self.dir.open_flags("")
    }

    /// Server flags for peer TLS.
    pub fn peer_flags(&self) -> Vec<String> {
        self.dir.flags("peer-")
    }

    /// Environment variables that make `etcdctl` present the certificate `name`.
    pub fn etcdctl(&self, name: &str) -> [(&'static str, PathBuf); 3] {
        [
            ("ETCDCTL_CACERT", self.crt("ca")),
            ("ETCDCTL_CERT", self.crt(name)),
            ("ETCDCTL_KEY", self.key(name)),
        ]
    }

    /// A connector for a client that presents the certificate `name` and speaks HTTP/2.
    pub fn connector(&self, name: &str) -> Result<TlsConnector, String> {
        let build_config = || -> Result<ClientConfig, Box<dyn Error>> {
            let mut roots = RootCertStore::empty();
            roots.add(CertificateDer::from_pem_file(self.crt("ca"))?)?;
            let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
            let config = ClientConfig::builder_with_provider(provider)
                .with_safe_default_protocol_versions()?
                .with_root_certificates(roots);
            let certificate = CertificateDer::from_pem_file(self.crt(name))?;
            let key = PrivateKeyDer::from_pem_file(self.key(name))?;
            let mut config = config.with_client_auth_cert(vec![certificate], key)?;
            config.alpn_protocols = vec![b"h2".to_vec()];
            // Each handshake is a full one.
            config.resumption = Resumption::disabled();
            Ok(config)
        };
        build_config()
            .map(Arc::new)
            .map(TlsConnector::from)
            .map_err(|e| format!("certificate {name}: {e}"))
    }
}

fn params(spec: &Spec<'_>, serial: u64) -> CertificateParams {
    let mut params = authority::params("", spec.hosts);
    params.distinguished_name.push(DnType::OrganizationName, "conformance");
    if !spec.common_name.is_empty() {
        params.distinguished_name.push(DnType::CommonName, spec.common_name);
    }
    params.not_before = date_time_ymd(spec.valid.start, 1, 1);
    params.not_after = date_time_ymd(spec.valid.end, 1, 1);
    params.serial_number = Some(SerialNumber::from(serial));
    params.extended_key_usages = spec.usages.to_vec();
    params.use_authority_key_identifier_extension = true;
    params
}
