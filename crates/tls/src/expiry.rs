//! Certificate expiry monitoring.

use std::borrow::Borrow;
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use tracing::warn;

use x509::Certificate;

use crate::{Error, Options};

/// A certificate expires soon if it has less than this time left.
const EXPIRY_WARNING_SECONDS: i64 = 30 * DAY_SECONDS;
const DAY_SECONDS: i64 = 24 * 60 * 60;
/// The maximum number of certificates of one file that are reported, so that a large bundle cannot
/// flood the log and the metrics.
const REPORTED_MAX: usize = 200;

/// The end of the validity of a certificate that an [`Acceptor`](crate::Acceptor) or a
/// [`Connector`](crate::Connector) uses.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Expiry {
    /// The file with the certificate.
    pub file: PathBuf,
    /// Its position among the certificates of the file, from 1. In a CA bundle, repeated ones do
    /// not count.
    pub position: usize,
    /// `own` for this side's certificate, `intermediate` for those that follow it, `authority` for
    /// those of the CA bundle.
    pub kind: &'static str,
    /// Its common name, which may be empty.
    pub common_name: String,
    /// Its last valid second, since the Unix epoch.
    pub not_after: i64,
    /// Its first valid second, since the Unix epoch.
    pub not_before: i64,
}

impl Expiry {
    /// Whether the certificate expires within 30 days, or has expired.
    #[must_use]
    pub fn is_soon(&self) -> bool {
        is_soon(self.not_after)
    }

    /// Logs a warning if [`Expiry::is_soon`].
    pub(crate) fn warn_if_soon(&self) {
        if !self.is_soon() {
            return;
        }
        let remaining = self.not_after.saturating_sub(Timestamp::now().as_second());
        let message = match remaining {
            ..0 => "certificate has expired; replace the file",
            _ => "certificate expires within 30 days; replace the file",
        };
        warn!(
            file = %self.file.display(),
            position = self.position,
            kind = self.kind,
            "common-name" = self.common_name,
            "not-after" = Timestamp::from_second(self.not_after).ok().map(|end| end.to_string()),
            "days-left" = remaining / DAY_SECONDS,
            "{message}"
        );
    }
}

impl Options {
    /// Checks that the first certificate in the file `cert` is valid now. An application starts
    /// with an expired one, as etcd does, but must not reload one. Other errors in the file are
    /// found when it is loaded.
    ///
    /// # Errors
    /// If the file cannot be read, or the certificate has expired or is not yet valid.
    pub fn check_dates(&self, cert: &Path) -> Result<(), Error> {
        let text = self.read_file(cert)?;
        let first =
            gotext::pem::blocks(&text).find_map(|block| Certificate::parse(&block.bytes).ok());
        let checked =
            first.map_or(Ok(()), |leaf| leaf.validity().check(Timestamp::now().as_second()));
        checked.map_err(|error| Error::content(cert, error.to_string()))
    }
}

pub(crate) fn is_soon(not_after: i64) -> bool {
    not_after.saturating_sub(Timestamp::now().as_second()) <= EXPIRY_WARNING_SECONDS
}

/// The expiries of a file's certificates, the earliest first. `kind` gets the position.
pub(crate) fn of_file(
    file: &Path,
    certificates: impl Iterator<Item = impl Borrow<Certificate>>,
    kind: impl Fn(usize) -> &'static str,
) -> Vec<Expiry> {
    let expiry = |position, certificate: &Certificate| Expiry {
        file: file.to_owned(),
        position,
        kind: kind(position),
        common_name: certificate.common_name().to_owned(),
        not_after: certificate.validity().not_after,
        not_before: certificate.validity().not_before,
    };
    let mut expiries: Vec<Expiry> = (1..)
        .zip(certificates)
        .map(|(position, certificate)| expiry(position, certificate.borrow()))
        .collect();
    expiries.sort_by_key(|expiry| expiry.not_after);
    expiries.truncate(REPORTED_MAX);
    expiries
}
