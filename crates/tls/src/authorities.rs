//! The trusted certificates of one side, and the file that they come from.

use std::path::{Path, PathBuf};

use rustls::DistinguishedName;
use tracing::warn;
use x509::{Certificate, Roots};

use crate::Error;

/// The maximum total size of the CA subjects that a server sends to clients. A handshake message
/// can hold little more.
const SUBJECT_BYTES_MAX: usize = 60_000;
/// The maximum number of warnings about the keys of one bundle.
const WARNINGS_MAX: usize = 10;

/// Trusted certificates.
#[derive(Debug)]
pub(crate) struct Authorities {
    pub(crate) roots: Roots,
    /// The names that a server sends to clients, so that they can choose a certificate. Empty if
    /// there are too many: clients then send the certificate that they have.
    pub(crate) subjects: Vec<DistinguishedName>,
    /// `None` for those of the system.
    pub(crate) file: Option<PathBuf>,
}

impl Authorities {
    pub(crate) fn new(roots: Roots, file: Option<&Path>) -> Self {
        let all = || roots.certificates().iter().map(Certificate::subject);
        let fits = all().map(|subject| 2 + subject.len()).sum::<usize>() <= SUBJECT_BYTES_MAX;
        let subjects =
            if fits { all().map(|subject| subject.to_vec().into()).collect() } else { Vec::new() };
        Self { roots, subjects, file: file.map(Path::to_owned) }
    }

    /// Parses a PEM bundle. As in etcd, a certificate counts whatever its label says.
    ///
    /// # Errors
    /// If it has no certificate that can be used, or an invalid one.
    pub(crate) fn parse(path: &Path, pem: &[u8]) -> Result<Self, Error> {
        let mut roots = Roots::default();
        for (number, block) in (1..).zip(gotext::pem::blocks(pem)) {
            match Certificate::parse(&block.bytes) {
                Ok(certificate) => roots.add(certificate),
                // DIFF(etcd): etcd does not start if the bundle also has a key or a CRL.
                Err(_) if !block.label.ends_with("CERTIFICATE") => {}
                Err(error) => {
                    return Err(Error::content(path, format!("{error}: certificate {number}")));
                }
            }
        }
        let certificates = roots.certificates();
        let short_key_errors: Vec<_> =
            certificates.iter().filter_map(|root| root.check_key_size().err()).collect();
        match short_key_errors.first() {
            _ if certificates.is_empty() => {
                Err(Error::content(path, "tls: no certificate in the CA bundle"))
            }
            Some(error) if short_key_errors.len() == certificates.len() => {
                Err(Error::content(path, format!("{error}; make a new authority")))
            }
            _ => {
                for error in short_key_errors.iter().take(WARNINGS_MAX) {
                    warn!(
                        "trusted-ca-file" = %path.display(),
                        %error,
                        "a certificate of the CA bundle is refused, and so are all that it has signed"
                    );
                }
                Ok(Self::new(roots, Some(path)))
            }
        }
    }
}
