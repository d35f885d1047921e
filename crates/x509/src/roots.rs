//! The trust store.

use std::collections::{BTreeMap, BTreeSet};

use crate::Certificate;

/// Trusted certificates. Each is accepted itself, and those that are CAs may sign others.
#[derive(Clone, Debug, Default)]
pub struct Roots {
    /// In the order in which they were added.
    all: Vec<Certificate>,
    /// Indexes into `all`.
    by_subject: BTreeMap<Vec<u8>, Vec<usize>>,
    /// The DER encoding of each certificate. Many may share a subject, so `by_subject` is too slow
    /// for exact lookups.
    encoded: BTreeSet<Vec<u8>>,
}

impl Roots {
    /// Trusts a certificate.
    pub fn add(&mut self, certificate: Certificate) {
        if self.encoded.insert(certificate.der.clone()) {
            self.by_subject.entry(certificate.subject().to_vec()).or_default().push(self.all.len());
            self.all.push(certificate);
        }
    }

    /// The certificates, each once.
    #[must_use]
    pub fn certificates(&self) -> &[Certificate] {
        &self.all
    }

    pub(crate) fn contains(&self, certificate: &Certificate) -> bool {
        self.encoded.contains(&certificate.der)
    }

    /// The certificates with this subject.
    pub(crate) fn with_subject(
        &self,
        subject: &[u8],
    ) -> impl Iterator<Item = &Certificate> + use<'_> {
        self.by_subject.get(subject).into_iter().flatten().map(|at| &self.all[*at])
    }
}
