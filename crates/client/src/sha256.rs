//! SHA-256 from AWS-LC if TLS links that anyway. On a CPU without SHA instructions, it is twice as
//! fast as the crate `sha2`.

#[cfg(feature = "tls")]
use aws_lc_rs::digest::{Context, SHA256};
// Cargo cannot leave out a dependency when a feature is on.
#[cfg(feature = "tls")]
use sha2 as _;
#[cfg(not(feature = "tls"))]
use sha2::{Digest as _, Sha256 as Context};

/// An unfinished hash.
pub(crate) struct Sha256(Context);

impl Default for Sha256 {
    fn default() -> Self {
        #[cfg(feature = "tls")]
        return Self(Context::new(&SHA256));
        #[cfg(not(feature = "tls"))]
        Self(Context::new())
    }
}

impl Sha256 {
    pub(crate) fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    pub(crate) fn finish(self) -> Vec<u8> {
        #[cfg(feature = "tls")]
        return self.0.finish().as_ref().to_vec();
        #[cfg(not(feature = "tls"))]
        self.0.finalize().to_vec()
    }
}

impl std::fmt::Debug for Sha256 {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Sha256").finish_non_exhaustive()
    }
}
