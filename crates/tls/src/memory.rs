//! Certificates and keys that an application passes as bytes instead of files.
//!
//! Each gets a name in place of a path. So it is checked as a file is, and errors can say which one
//! is wrong.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use crate::Options;
use crate::files::Contents;

/// The contents that stand in for files, by their names.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct InMemoryFiles(BTreeMap<PathBuf, Contents>);

/// Omits the contents, which may be private keys.
impl fmt::Debug for InMemoryFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Memory").finish_non_exhaustive()
    }
}

impl InMemoryFiles {
    pub(crate) fn get(&self, path: &Path) -> Option<Contents> {
        self.0.get(path).cloned()
    }

    fn add(&mut self, name: &str, pem: Vec<u8>) -> PathBuf {
        self.0.insert(name.into(), pem.into());
        name.into()
    }
}

impl Options {
    /// Takes this side's certificate and its key from memory, in PEM. This sets [`Options::cert`]
    /// and [`Options::key`] to names that stand for them.
    #[must_use]
    pub fn with_cert_pem(mut self, cert: impl Into<Vec<u8>>, key: impl Into<Vec<u8>>) -> Self {
        self.cert = Some(self.memory.add("<certificate in memory>", cert.into()));
        self.key = Some(self.memory.add("<key in memory>", key.into()));
        self
    }

    /// Takes the CAs for the remote peer's certificate from memory, in PEM. This sets
    /// [`Options::trusted_ca`] to a name that stands for them.
    #[must_use]
    pub fn with_trusted_ca_pem(mut self, pem: impl Into<Vec<u8>>) -> Self {
        self.trusted_ca = Some(self.memory.add("<CA bundle in memory>", pem.into()));
        self
    }
}
