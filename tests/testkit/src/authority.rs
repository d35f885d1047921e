//! A CA for tests, and its certificate files.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationList,
    CertificateRevocationListParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyIdMethod, KeyPair, RevokedCertParams, SanType, SerialNumber, date_time_ymd,
};

/// A CA that signs certificates.
#[derive(Debug)]
pub struct Authority {
    pub pem: String,
    pub issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    pub fn new(name: &str) -> Self {
        Self::with(name, |_| {})
    }

    pub fn with(name: &str, change: impl FnOnce(&mut CertificateParams)) -> Self {
        Self::signed_by(None, name, change)
    }

    /// Makes an intermediate CA that this one has signed.
    pub fn below(&self, name: &str, change: impl FnOnce(&mut CertificateParams)) -> Self {
        Self::signed_by(Some(self), name, change)
    }

    /// Makes a CA that is signed by another one, or by itself.
    fn signed_by(
        other: Option<&Self>,
        name: &str,
        change: impl FnOnce(&mut CertificateParams),
    ) -> Self {
        let key = new_key();
        let mut params = params(name, &[]);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        change(&mut params);
        let certificate = match other {
            Some(other) => params.signed_by(&key, &other.issuer),
            None => params.self_signed(&key),
        };
        Self { pem: certificate.expect("a certificate").pem(), issuer: Issuer::new(params, key) }
    }

    /// Makes a certificate and its key, in PEM.
    pub fn sign(&self, params: &CertificateParams) -> (String, String) {
        let key = new_key();
        let certificate = params.signed_by(&key, &self.issuer).expect("a certificate");
        (certificate.pem(), key.serialize_pem())
    }

    /// Creates a CRL for these certificates, issued in 2020 and with its next update in
    /// `next_year`.
    pub fn revoke(
        &self,
        serials: impl IntoIterator<Item = SerialNumber>,
        next_year: i32,
    ) -> io::Result<CertificateRevocationList> {
        let revoked = serials.into_iter().map(|serial_number| RevokedCertParams {
            serial_number,
            revocation_time: date_time_ymd(2020, 1, 1),
            reason_code: None,
            invalidity_date: None,
        });
        let list = CertificateRevocationListParams {
            this_update: date_time_ymd(2020, 1, 1),
            next_update: date_time_ymd(next_year, 1, 1),
            crl_number: vec![1].into(),
            issuing_distribution_point: None,
            revoked_certs: revoked.collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        list.signed_by(&self.issuer).map_err(io::Error::other)
    }
}

/// A directory with the PEM files `NAME.crt` and `NAME.key` of each certificate. The name of the CA
/// is `ca`.
#[derive(Clone, Debug)]
pub struct PemFolder(PathBuf);

impl PemFolder {
    pub fn create(dir: &Path) -> io::Result<Self> {
        fs::create_dir_all(dir)?;
        Ok(Self(dir.to_owned()))
    }

    pub fn path(&self) -> &Path {
        &self.0
    }

    pub fn crt(&self, name: &str) -> PathBuf {
        self.0.join(format!("{name}.crt"))
    }

    pub fn key(&self, name: &str) -> PathBuf {
        self.0.join(format!("{name}.key"))
    }

    /// Writes a certificate and its key, as [`Authority::sign`] returns them.
    pub fn write(&self, name: &str, (certificate, key): (String, String)) -> io::Result<()> {
        fs::write(self.crt(name), certificate)?;
        fs::write(self.key(name), key)
    }

    /// Writes `revoked.crl`.
    pub fn write_revoked(&self, list: &CertificateRevocationList) -> io::Result<()> {
        fs::write(self.0.join("revoked.crl"), list.der())
    }

    /// The flags of a server that presents `server.crt` and trusts `ca.crt`. `prefix` is `peer-`
    /// for the peer port.
    pub fn open_flags(&self, prefix: &str) -> Vec<String> {
        let flag = |name: &str, file: PathBuf| format!("--{prefix}{name}={}", file.display());
        vec![
            flag("cert-file", self.crt("server")),
            flag("key-file", self.key("server")),
            flag("trusted-ca-file", self.crt("ca")),
        ]
    }

    /// Like [`PemFolder::open_flags`], for a server that requires a certificate from each client.
    pub fn flags(&self, prefix: &str) -> Vec<String> {
        [self.open_flags(prefix), vec![format!("--{prefix}client-cert-auth")]].concat()
    }
}

/// Parameters of a certificate for `names`, which may be addresses.
pub fn params(common_name: &str, names: &[&str]) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    if !common_name.is_empty() {
        params.distinguished_name.push(DnType::CommonName, common_name);
    }
    params.subject_alt_names = names.iter().map(|name| alternative_name(name)).collect();
    params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    params
}

fn alternative_name(name: &str) -> SanType {
    match name.parse() {
        Ok(address) => SanType::IpAddress(address),
        Err(_) => SanType::DnsName(name.try_into().expect("a name")),
    }
}

/// Names of the loopback address.
pub const HERE: &[&str] = &["localhost", "127.0.0.1"];

/// A key on the curve P-256, which tests also use for ES256. rcgen's default depends on its
/// release.
pub fn new_key() -> KeyPair {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key")
}
