//! This side's certificate and key.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use tracing::warn;
use x509::Certificate;

use crate::expiry::{self, Expiry};
use crate::files::PEM_BYTES_MAX;
use crate::reloaded::{HotReloaded, Sources};
use crate::{Error, Options, Version, key_pair};

/// A certificate with its key, which are reloaded when one of the files has changed.
#[derive(Debug)]
pub(crate) struct Identity {
    cert: PathBuf,
    pair: HotReloaded<CertifiedKey>,
}

impl Identity {
    /// Reads the two files. `cert_kind` is `peer` or `client`, for the log.
    ///
    /// # Errors
    /// If a file cannot be read, or the key does not belong to the certificate.
    pub(crate) fn read(
        options: &Options,
        (cert, key): (&Path, &Path),
        cert_kind: &'static str,
    ) -> Result<Self, Error> {
        let sources = Sources::new(options, &[cert, key], PEM_BYTES_MAX)?;
        let paths = (cert.to_owned(), key.to_owned());
        let (cert_path, key_path) = paths.clone();
        let lacks_tls13 = options.max_version == Some(Version::V12);
        let parse = move |contents: &[&[u8]]| {
            let ((cert, key), [cert_pem, key_pem]) = (&paths, contents) else {
                return Err(Error::Options("tls: a certificate needs two files".to_owned()));
            };
            let pair = key_pair::parse((cert, cert_pem), (key, key_pem))?;
            if lacks_tls13 && key_pair::is_ml_dsa(&pair) {
                let text = "tls: an ML-DSA certificate needs TLS 1.3; remove --tls-max-version";
                return Err(Error::content(cert, text));
            }
            if let Some(error) = key_pair::weak_signature(cert, &pair.cert) {
                warn!("cert-file" = %cert.display(), error, "certificate has a weak signature");
            }
            Ok(pair)
        };
        let report = move |error: &Error| report(error, cert_kind, &cert_path, &key_path);
        Ok(Self { cert: cert.to_owned(), pair: HotReloaded::read(sources, parse, report)? })
    }

    /// Returns the current certificate.
    pub(crate) fn get(&self) -> Arc<CertifiedKey> {
        self.pair.get()
    }

    pub(crate) fn weak_signature(&self) -> Option<String> {
        key_pair::weak_signature(&self.cert, &self.get().cert)
    }

    pub(crate) fn expiries(&self) -> Vec<Expiry> {
        let kind = |position| if position == 1 { "own" } else { "intermediate" };
        let pair = self.get();
        expiry::of_file(
            &self.cert,
            pair.cert.iter().map_while(|der| Certificate::parse(der).ok()),
            kind,
        )
    }
}

/// Logs etcd's message, and that the previous certificate stays in use, where etcd rejects
/// connections.
fn report(error: &Error, cert_kind: &str, cert: &Path, key: &Path) {
    let failed = if matches!(error, Error::Open(..)) {
        format!("failed to find {cert_kind} cert files")
    } else {
        format!("failed to create {cert_kind} certificate")
    };
    warn!(
        "cert-file" = %cert.display(),
        "key-file" = %key.display(),
        %error,
        "{failed}; the certificate that was read before stays in use"
    );
}

impl ResolvesServerCert for Identity {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.get())
    }
}

impl ResolvesClientCert for Identity {
    // The server's list of acceptable CAs is ignored, as in Go with `GetClientCertificate`.
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.get())
    }

    fn has_certs(&self) -> bool {
        true
    }
}
