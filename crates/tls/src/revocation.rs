//! The certificate revocation list (CRL) file.

use std::path::Path;

use rustls::pki_types::CertificateDer;
use tracing::warn;
use x509::{Certificate, Revoked};

use crate::files::{CRL_BYTES_MAX, read_regular, wrong_encoding};
use crate::reloaded::{HotReloaded, Sources};
use crate::{Error, Options};

/// CRLs, which are reloaded when the file has changed. It may be missing when the server starts.
/// Until it is valid, every client with a certificate is rejected with that error message.
#[derive(Debug)]
pub(crate) struct Revocations(HotReloaded<Result<Revoked, String>>);

impl Revocations {
    /// Reads the file, if the options name one.
    pub(crate) fn read(options: &Options) -> Result<Option<Self>, Error> {
        let Some(path) = options.crl.clone() else { return Ok(None) };
        let sources = Sources::new(options, &[&path], CRL_BYTES_MAX)?;
        let report_path = path.clone();
        let parse = move |contents: &[&[u8]]| {
            parse(&path, contents.first().copied().unwrap_or_default()).map(Ok)
        };
        let report = move |error: &Error| {
            warn!(
                "crl-file" = %report_path.display(),
                %error,
                "failed to load the certificate revocation list; the previous list stays in use, and without one, every \
                 certificate is refused until the file is valid"
            );
        };
        let report_first = report.clone();
        let reject_all = |error: Error| {
            report_first(&error);
            Ok(Err(error.to_string()))
        };
        HotReloaded::read_or(sources, parse, report, reject_all).map(Self).map(Some)
    }

    /// Checks that none of the certificates is revoked.
    ///
    /// # Errors
    /// etcd's error, if one is.
    pub(crate) fn check(&self, chain: &[CertificateDer<'_>]) -> Result<(), String> {
        let lists = self.0.get();
        let revoked = (*lists).as_ref().map_err(String::clone)?;
        for der in chain {
            let certificate = Certificate::parse(der).map_err(|error| error.to_string())?;
            if revoked.contains(&certificate) {
                let serial = certificate.serial_in_hex();
                return Err(format!("transport: certificate serial {serial} revoked"));
            }
        }
        Ok(())
    }
}

impl Options {
    /// Checks that the CRL is valid now, if there is one. [`Acceptor::new`](crate::Acceptor::new)
    /// also accepts one that is missing or invalid, and then rejects every client with a
    /// certificate.
    ///
    /// # Errors
    /// If the file cannot be read, or is not a CRL.
    pub fn check_crl(&self) -> Result<(), Error> {
        let Some(path) = &self.crl else { return Ok(()) };
        let piped = self.pipes.read(path, CRL_BYTES_MAX);
        parse(path, &piped.unwrap_or_else(|| read_regular(path, CRL_BYTES_MAX))?).map(drop)
    }
}

fn parse(path: &Path, contents: &[u8]) -> Result<Revoked, Error> {
    Revoked::parse(contents).map_err(|error| {
        wrong_encoding(path, contents).unwrap_or_else(|| Error::content(path, error.to_string()))
    })
}
