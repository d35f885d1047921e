//! Generates client and server certificates: a CA, certificates signed by it, and certificates that
//! must be rejected.

use std::error::Error;
use std::io;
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
/// | `expired`, `future`, `revoked` | clients that must be refused |
/// | `expired-server` | the same as `server`, but expired |
/// | `stranger-ca`, `stranger` | another authority, and a client that it has signed |
/// | `self` | a client that has signed itself |
#[derive(Clone, Debug)]
pub struct Certificates {
    folder: PemFolder,
}

/// The contents of a certificate.
struct Text<'a> {
    name: &'a str,
    common_name: &'a str,
    hosts: &'a [&'a str],
    /// The years in which its validity begins and ends.
    valid: (i32, i32),
    usages: &'a [ExtendedKeyUsagePurpose],
}

const fn client<'a>(name: &'a str, common_name: &'a str) -> Text<'a> {
    Text { name, common_name, hosts: &[], valid: VALID, usages: CLIENT }
}

const fn member<'a>(name: &'a str, common_name: &'a str, hosts: &'a [&'a str]) -> Text<'a> {
    Text { name, common_name, hosts, valid: VALID, usages: BOTH }
}

const CLIENT: &[ExtendedKeyUsagePurpose] = &[ExtendedKeyUsagePurpose::ClientAuth];
const SERVER: &[ExtendedKeyUsagePurpose] = &[ExtendedKeyUsagePurpose::ServerAuth];
const BOTH: &[ExtendedKeyUsagePurpose] =
    &[ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
const HERE: &[&str] = &["localhost", "127.0.0.1", "::1"];
const VALID: (i32, i32) = (2020, 2100);

const SIGNED: [Text<'_>; 13] = [
    member("server", "server", HERE),
    member("server2", "server2", HERE),
    Text { usages: SERVER, ..member("server-only", "server", HERE) },
    client("root", "root"),
    client("alice", "alice"),
    client("unnamed", ""),
    Text { hosts: &["client.example"], ..client("host", "host") },
    member("local", "local", &["localhost"]),
    member("misnamed", "misnamed", &["192.0.2.1"]),
    Text { valid: (2020, 2021), ..client("expired", "root") },
    Text { valid: (2099, 2100), ..client("future", "root") },
    client("revoked", "root"),
    Text { valid: (2020, 2021), ..member("expired-server", "server", HERE) },
];

impl Certificates {
    /// Makes all certificates in a directory.
    pub fn make(folder: &Path) -> Result<Self, String> {
        let created = PemFolder::create(folder).map_err(|e| format!("{}: {e}", folder.display()));
        let made = Self { folder: created? };
        made.write_all().map_err(|e| format!("no certificates: {e}"))?;
        Ok(made)
    }

    fn write_all(&self) -> Result<(), Box<dyn Error>> {
        let ours = self.authority("ca")?;
        for (number, text) in SIGNED.iter().enumerate() {
            let serial = if text.name == "revoked" { REVOKED } else { 100 + number as u64 };
            self.folder.write(text.name, ours.sign(&params(text, serial)))?;
        }
        let stranger = self.authority("stranger-ca")?;
        self.folder.write("stranger", stranger.sign(&params(&client("stranger", "root"), 1)))?;
        let key = authority::new_key();
        let own = params(&client("self", "root"), 2).self_signed(&key)?;
        self.folder.write("self", (own.pem(), key.serialize_pem()))?;
        Ok(self.folder.write_revoked(&ours.revoke([SerialNumber::from(REVOKED)], 2100)?)?)
    }

    fn authority(&self, name: &str) -> io::Result<Authority> {
        let mut own = params(&Text { usages: &[], ..client(name, name) }, 10);
        own.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        own.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let authority = Authority::with(name, |params| *params = own);
        self.folder.write(name, (authority.pem.clone(), authority.issuer.key().serialize_pem()))?;
        Ok(authority)
    }

    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    pub fn crt(&self, name: &str) -> PathBuf {
        self.folder.crt(name)
    }

    pub fn key(&self, name: &str) -> PathBuf {
        self.folder.key(name)
    }

    /// Server flags for mTLS, which require a certificate from each client.
    pub fn server_flags(&self) -> Vec<String> {
        self.folder.flags("")
    }

    /// Server flags that let clients in without a certificate. If clients had certificates, the
    /// names in them would have to be names of users, and the gateway could not serve them.
    pub fn open_server_flags(&self) -> Vec<String> {
        self.folder.open_flags("")
    }

    /// Server flags for peer TLS.
    pub fn peer_flags(&self) -> Vec<String> {
        self.folder.flags("peer-")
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
        let made = || -> Result<ClientConfig, Box<dyn Error>> {
            let mut roots = RootCertStore::empty();
            roots.add(CertificateDer::from_pem_file(self.crt("ca"))?)?;
            let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
            let config = ClientConfig::builder_with_provider(provider)
                .with_safe_default_protocol_versions()?
                .with_root_certificates(roots);
            let own = CertificateDer::from_pem_file(self.crt(name))?;
            let key = PrivateKeyDer::from_pem_file(self.key(name))?;
            let mut config = config.with_client_auth_cert(vec![own], key)?;
            config.alpn_protocols = vec![b"h2".to_vec()];
            // Each handshake is a full one.
            config.resumption = Resumption::disabled();
            Ok(config)
        };
        made().map(Arc::new).map(TlsConnector::from).map_err(|e| format!("certificate {name}: {e}"))
    }
}

fn params(text: &Text<'_>, serial: u64) -> CertificateParams {
    let mut params = authority::params("", text.hosts);
    params.distinguished_name.push(DnType::OrganizationName, "conformance");
    if !text.common_name.is_empty() {
        params.distinguished_name.push(DnType::CommonName, text.common_name);
    }
    params.not_before = date_time_ymd(text.valid.0, 1, 1);
    params.not_after = date_time_ymd(text.valid.1, 1, 1);
    params.serial_number = Some(SerialNumber::from(serial));
    params.extended_key_usages = text.usages.to_vec();
    params.use_authority_key_identifier_extension = true;
    params
}
