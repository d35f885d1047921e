//! Self-signed certificates of servers, for `--auto-tls`.

use std::io::{self, Write as _};
use std::net::IpAddr;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use jiff::Timestamp;
use platform::fs::{self, OpenOptions, Stat as _};
use platform::{CreateMode as _, Disk as _, OsDisk};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair, KeyUsagePurpose, PKCS_ECDSA_P521_SHA512, SanType, date_time_ymd,
};
use tracing::{info, warn};
use x509::Certificate;

use crate::files::{PEM_BYTES_MAX, read_regular};
use crate::{Error, Options, expiry, key_pair};

const YEAR: Duration = Duration::from_secs(365 * 24 * 60 * 60);
/// Longest validity in years; the dates stay in the range that every TLS implementation can read.
const YEARS_MAX: u32 = 5000;

impl Options {
    /// Uses the self-signed certificate in `dir`. If the directory has none, creates one for
    /// `hosts`, with a validity of `years`. Since no CA signs such certificates, this side accepts
    /// any server, as etcd does.
    ///
    /// A certificate that expires within 30 days is renewed, here and by
    /// [`InUse::check`](crate::InUse::check). If that fails, it is logged, and the old certificate
    /// stays in use.
    ///
    /// # Errors
    /// If the certificate cannot be made or written.
    pub fn self_signed(dir: &Path, hosts: &[&str], years: u32) -> Result<Self, Error> {
        if years == 0 {
            return Err(Error::Options(
                "selfSignedCertValidity is invalid,it should be greater than 0".to_owned(),
            ));
        }
        let dir = fs::absolute(dir).map_err(|error| Error::Open(dir.to_owned(), error))?;
        let cert = dir.join("cert.pem");
        let key = dir.join("key.pem");
        let years = years.min(YEARS_MAX);
        let names = hosts.iter().filter_map(|host| alternative_name(host)).collect();
        let options = Self {
            cert: Some(cert.clone()),
            key: Some(key.clone()),
            client_cert: Some(cert.clone()),
            client_key: Some(key.clone()),
            insecure_skip_verify: true,
            renewal_years: Some(years),
            ..Self::default()
        };
        if cert.is_present() && key.is_present() {
            options.renew(names);
        } else {
            generate(&dir, &cert, &key, names, years)?;
        }
        Ok(options)
    }

    /// Renews the certificate of [`Options::self_signed`] if it expires soon, and adds `names` to
    /// it then.
    pub(crate) fn renew(&self, names: Vec<SanType>) {
        if let (Some(cert), Some(key), Some(years)) = (&self.cert, &self.key, self.renewal_years)
            && let Err(error) = renew_if_due(cert, key, names, years)
        {
            warn!(path = %cert.display(), %error, "failed to renew the self-signed certificate");
        }
    }
}

/// Creates a key and a certificate. The certificate is removed first and written last, so after a
/// crash either both files belong together, or one is missing and the next startup creates both
/// again.
fn generate(
    dir: &Path,
    cert: &Path,
    key: &Path,
    names: Vec<SanType>,
    years: u32,
) -> Result<(), Error> {
    let created = fs::create_dir_all_with_mode(dir, 0o700);
    created.map_err(|error| Error::Open(dir.to_owned(), error))?;
    let _lock = lock_dir_of(cert);
    if cert.is_present() && key.is_present() {
        // Another process has created both meanwhile.
        return Ok(());
    }
    let pair = KeyPair::generate_for(&PKCS_ECDSA_P521_SHA512).map_err(failed)?;
    let cert_pem = sign(&pair, names, years)?;
    if cert.is_present() {
        fs::remove_file(cert).map_err(|error| Error::Open(cert.to_owned(), error))?;
    }
    write(key, &pair.serialize_pem(), 0o600)?;
    info!(path = %key.display(), "created key file");
    write(cert, &cert_pem, 0o666)?;
    info!(path = %cert.display(), "created cert file");
    Ok(())
}

/// Replaces a certificate that expires soon. The key stays, so only one file changes, and clients
/// that have pinned the key still connect. The old names stay too.
// DIFF(etcd): etcd goes on using an expired certificate.
fn renew_if_due(cert: &Path, key: &Path, mut names: Vec<SanType>, years: u32) -> Result<(), Error> {
    let _lock = lock_dir_of(cert);
    let cert_pem = read_regular(cert, PEM_BYTES_MAX)?;
    let key_pem = read_regular(key, PEM_BYTES_MAX)?;
    let current = key_pair::parse((cert, &cert_pem), (key, &key_pem))?;
    let Some(leaf) = current.cert.first() else { return Ok(()) };
    let old = Certificate::parse(leaf).map_err(|error| Error::content(cert, error.to_string()))?;
    // An operator may have put a CA-issued certificate here.
    if !old.is_self_issued() || !expiry::is_soon(old.validity().not_after) {
        return Ok(());
    }
    let dns_names = old.dns_names().iter().filter_map(|name| name.as_str().try_into().ok());
    let addresses = old.addresses().iter().copied().map(SanType::IpAddress);
    for name in dns_names.map(SanType::DnsName).chain(addresses) {
        if !names.contains(&name) {
            names.push(name);
        }
    }
    let der = key_pair::find_key(&key_pem).map(|block| block.bytes).unwrap_or_default();
    let pair = KeyPair::try_from(der).map_err(failed)?;
    write(cert, &sign(&pair, names, years)?, 0o666)?;
    warn!(
        path = %cert.display(),
        "renewed the self-signed certificate, which had less than 30 days left; clients that trust a copy of it \
         need the new file"
    );
    Ok(())
}

/// Waits until no other process changes the files, as proxies with one `--data-dir` would. Returns
/// `None` where directories cannot be locked.
fn lock_dir_of(cert: &Path) -> Option<fs::File> {
    let dir = platform::open_folder(cert.parent()?).ok()?;
    fs::retry_interrupted(|| dir.lock()).ok().map(|()| dir)
}

/// Creates a certificate in PEM.
fn sign(pair: &KeyPair, names: Vec<SanType>, years: u32) -> Result<String, Error> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let end = now + YEAR * years;
    let not_after =
        i64::try_from(end.as_secs()).ok().and_then(|end| Timestamp::from_second(end).ok());
    warn!(
        "certificate-validity-bound-not-after" = not_after.map(|end| end.to_string()),
        "automatically generate certificates"
    );
    let epoch = date_time_ymd(1970, 1, 1);
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, "etcd");
    params.not_before = epoch + now;
    params.not_after = epoch + end;
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![
        KeyUsagePurpose::KeyEncipherment,
        KeyUsagePurpose::DigitalSignature,
        KeyUsagePurpose::CrlSign,
    ];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    params.subject_alt_names = names;
    // By default the serial number is derived from the key, but a renewed certificate must have
    // another one.
    params.serial_number = Some(u64::try_from(now.as_nanos()).unwrap_or(u64::MAX).into());
    Ok(params.self_signed(pair).map_err(failed)?.pem())
}

fn failed(error: rcgen::Error) -> Error {
    Error::Options(format!("cannot generate certificate: {error}"))
}

/// Replaces a file atomically and durably, so that neither a handshake nor the next startup finds a
/// partial file. The caller has locked the directory.
fn write(path: &Path, text: &str, mode: u32) -> Result<(), Error> {
    let temporary = path.with_extension("tmp");
    let replace = || -> io::Result<()> {
        let mut file = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(mode)
            .open(&temporary)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(&temporary, path)?;
        path.parent().map_or(Ok(()), |dir| OsDisk.sync_dir_if_possible(dir))
    };
    replace().map_err(|error| Error::Open(path.to_owned(), error))
}

/// The name or address of a URL's host, which may have a port. `None` if it has neither, like
/// `:2379`: a certificate must not list an empty name.
fn alternative_name(host: &str) -> Option<SanType> {
    let address = |text: &str| text.trim_matches(['[', ']']).parse::<IpAddr>().ok();
    let name = host.rsplit_once(':').map_or(host, |(name, _)| name);
    match address(host).or_else(|| address(name)) {
        Some(address) => Some(SanType::IpAddress(address)),
        None if name.is_empty() || name.contains(':') => None,
        None => name.try_into().ok().map(SanType::DnsName),
    }
}
