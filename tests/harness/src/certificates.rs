//! Makes certificates for clients and servers: an authority, what it signs, and certificates that
//! must be refused.

use std::error::Error;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DistinguishedName,
    DnType, ExtendedKeyUsagePurpose, IsCa, KeyIdMethod, KeyPair, KeyUsagePurpose,
    RevokedCertParams, SerialNumber, date_time_ymd,
};
use rustls::client::Resumption;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};
use testkit::authority::Authority;
use tokio_rustls::TlsConnector;

/// The serial number of the certificate in the revocation list.
const REVOKED: u64 = 666;

/// A folder of PEM files: `NAME.crt` and `NAME.key` for each of these certificates, and `revoked.crl`.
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
    folder: PathBuf,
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
    /// Makes all certificates in a folder.
    pub fn make(folder: &Path) -> Result<Self, String> {
        fs::create_dir_all(folder).map_err(|e| format!("{}: {e}", folder.display()))?;
        let made = Self { folder: folder.to_owned() };
        made.write_all().map_err(|e| format!("no certificates: {e}"))?;
        Ok(made)
    }

    fn write_all(&self) -> Result<(), Box<dyn Error>> {
        let ours = self.authority("ca")?;
        for (number, text) in SIGNED.iter().enumerate() {
            let serial = if text.name == "revoked" { REVOKED } else { 100 + number as u64 };
            self.signed(text, serial, &ours)?;
        }
        let stranger = self.authority("stranger-ca")?;
        self.signed(&client("stranger", "root"), 1, &stranger)?;
        let key = KeyPair::generate()?;
        let own = params(&client("self", "root"), 2)?.self_signed(&key)?;
        self.write("self", &own.pem(), &key.serialize_pem())?;
        let list = CertificateRevocationListParams {
            this_update: date_time_ymd(2020, 1, 1),
            next_update: date_time_ymd(2100, 1, 1),
            crl_number: SerialNumber::from(1),
            issuing_distribution_point: None,
            revoked_certs: vec![RevokedCertParams {
                serial_number: SerialNumber::from(REVOKED),
                revocation_time: date_time_ymd(2020, 1, 2),
                reason_code: None,
                invalidity_date: None,
            }],
            key_identifier_method: KeyIdMethod::Sha256,
        };
        fs::write(self.file("revoked.crl"), list.signed_by(&ours.issuer)?.der())?;
        Ok(())
    }

    fn authority(&self, name: &str) -> Result<Authority, Box<dyn Error>> {
        let mut own = params(&Text { usages: &[], ..client(name, name) }, 10)?;
        own.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        own.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let authority = Authority::with(name, |params| *params = own);
        self.write(name, &authority.pem, &authority.issuer.key().serialize_pem())?;
        Ok(authority)
    }

    fn signed(&self, text: &Text<'_>, serial: u64, by: &Authority) -> Result<(), Box<dyn Error>> {
        let (pem, key) = by.sign(&params(text, serial)?);
        Ok(self.write(text.name, &pem, &key)?)
    }

    fn write(&self, name: &str, pem: &str, key: &str) -> io::Result<()> {
        fs::write(self.crt(name), pem)?;
        fs::write(self.key(name), key)
    }

    pub fn folder(&self) -> &Path {
        &self.folder
    }

    fn file(&self, name: &str) -> PathBuf {
        self.folder.join(name)
    }

    pub fn crt(&self, name: &str) -> PathBuf {
        self.file(&format!("{name}.crt"))
    }

    pub fn key(&self, name: &str) -> PathBuf {
        self.file(&format!("{name}.key"))
    }

    /// Server flags that require a certificate from each client.
    pub fn server_flags(&self) -> Vec<String> {
        [self.open_server_flags(), vec!["--client-cert-auth".to_owned()]].concat()
    }

    /// Server flags that let clients in without a certificate. If clients had certificates, the names in them would have
    /// to be names of users, and the gateway could not serve them.
    pub fn open_server_flags(&self) -> Vec<String> {
        vec![
            format!("--cert-file={}", self.crt("server").display()),
            format!("--key-file={}", self.key("server").display()),
            format!("--trusted-ca-file={}", self.crt("ca").display()),
        ]
    }

    /// Server flags for TLS between members.
    pub fn peer_flags(&self) -> Vec<String> {
        let flags = self.server_flags().into_iter();
        flags.map(|flag| format!("--peer-{}", flag.trim_start_matches('-'))).collect()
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

fn params(text: &Text<'_>, serial: u64) -> Result<CertificateParams, rcgen::Error> {
    let hosts: Vec<String> = text.hosts.iter().map(|host| (*host).to_owned()).collect();
    let mut params = CertificateParams::new(hosts)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, "conformance");
    if !text.common_name.is_empty() {
        params.distinguished_name.push(DnType::CommonName, text.common_name);
    }
    params.not_before = date_time_ymd(text.valid.0, 1, 1);
    params.not_after = date_time_ymd(text.valid.1, 1, 1);
    params.serial_number = Some(SerialNumber::from(serial));
    params.extended_key_usages = text.usages.to_vec();
    params.use_authority_key_identifier_extension = true;
    Ok(params)
}
