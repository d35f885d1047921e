//! Certificate revocation lists (CRLs).

use std::collections::BTreeSet;

use der::asn1::IntRef;

use crate::schema::{CertificateList, Encoded, parse, unsigned};
use crate::{Certificate, Error};

const LABEL: &str = "X509 CRL";
const MALFORMED: &str = "malformed crl";
/// The first byte of a list in DER.
const SEQUENCE: u8 = 0x30;

/// The serial numbers in some CRLs. As in etcd, the issuer, dates and signature of a list are not
/// checked.
#[derive(Clone, Debug, Default)]
pub struct Revoked(BTreeSet<Box<[u8]>>);

impl Revoked {
    /// Parses a file with one or more lists, in DER or in PEM.
    ///
    /// # Errors
    /// If there is no CRL, or any CRL is malformed: skipping it would accept the certificates that
    /// it revokes.
    // DIFF(etcd): etcd reads one list of version 2, in DER.
    pub fn parse(file: &[u8]) -> Result<Self, Error> {
        let mut revoked = Self::default();
        let mut rest = file;
        while rest.first() == Some(&SEQUENCE) {
            match revoked.add(rest) {
                Ok(length) => rest = &rest[length..],
                // Text may begin with the same byte.
                Err(_) if count_pem_boundaries(rest) > 0 => break,
                Err(error) => return Err(error),
            }
        }
        let mut lists = 0;
        for block in gotext::pem::blocks(rest).filter(|block| block.label == LABEL) {
            if revoked.add(&block.bytes)? < block.bytes.len() {
                return Err(Error::Malformed(format!("{MALFORMED}: trailing data")));
            }
            lists += 1;
        }
        if count_pem_boundaries(rest) != 2 * lists {
            return Err(Error::Malformed(format!(
                "{MALFORMED}: a list in PEM is cut off or damaged"
            )));
        }
        // A list in DER begins with these two bytes, which no text has.
        if rest.windows(2).any(|pair| matches!(pair, [SEQUENCE, 0x81..=0x84])) {
            return Err(Error::Malformed(format!("{MALFORMED}: a list in DER follows other data")));
        }
        if lists == 0 && rest.len() == file.len() {
            return Err(Error::malformed(MALFORMED));
        }
        Ok(revoked)
    }

    /// Adds the list at the start of `der`, and returns its length.
    fn add(&mut self, der: &[u8]) -> Result<usize, Error> {
        let Encoded { bytes, value }: Encoded<'_, CertificateList<'_>> = parse(der, MALFORMED)?;
        self.0.extend(value.signed.revoked.0.iter().flatten().map(|entry| magnitude(entry.serial)));
        Ok(bytes.len())
    }

    /// Whether a list has the serial number of this certificate.
    #[must_use]
    pub fn contains(&self, certificate: &Certificate) -> bool {
        self.0.contains(&certificate.serial[..])
    }
}

/// Counts the lines that begin or end a list in PEM.
fn count_pem_boundaries(text: &[u8]) -> usize {
    let begin = format!("-----BEGIN {LABEL}");
    let end = format!("-----END {LABEL}");
    let count = |boundary: &str| {
        text.windows(boundary.len()).filter(|window| *window == boundary.as_bytes()).count()
    };
    count(&begin) + count(&end)
}

/// A serial number without its sign, which is what etcd compares.
fn magnitude(serial: IntRef<'_>) -> Box<[u8]> {
    if let Some(bytes) = unsigned(serial) {
        return bytes.into();
    }
    let mut bytes = serial.as_bytes().to_vec();
    let mut carry = true;
    for byte in bytes.iter_mut().rev() {
        (*byte, carry) = (!*byte).overflowing_add(u8::from(carry));
    }
    bytes.into_iter().skip_while(|byte| *byte == 0).collect()
}
