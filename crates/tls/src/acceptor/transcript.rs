//! Restores a `ClientHello` that [`super::hello`] has changed, wherever rustls authenticates the
//! messages of the handshake.
//!
//! rustls hashes each message in one piece, and in TLS 1.2 it gives all of them to the check of the
//! client's signature. If a `ClientHello` were not restored, the two sides would compute different
//! hashes, and the handshake would fail.

use std::sync::LazyLock;

use rustls::crypto::hash::{Context, Hash, HashAlgorithm, Output};
use rustls::crypto::{CipherSuiteCommon, CryptoProvider};
use rustls::{SupportedCipherSuite, Tls12CipherSuite, Tls13CipherSuite};

use super::hello::swap_sni_extension_type;
use crate::suites;

/// All suites, with hashes that restore a `ClientHello`. rustls needs them to be static.
static SUITES: LazyLock<Vec<SupportedCipherSuite>> =
    LazyLock::new(|| suites::ALL.iter().map(restoring_suite).collect());

/// The same provider, with hashes that restore a `ClientHello`.
pub(super) fn provider(inner: CryptoProvider) -> CryptoProvider {
    let is_chosen = |suite: &SupportedCipherSuite| {
        inner.cipher_suites.iter().any(|chosen| chosen.suite() == suite.suite())
    };
    CryptoProvider { cipher_suites: SUITES.iter().copied().filter(is_chosen).collect(), ..inner }
}

fn restoring_suite(suite: &SupportedCipherSuite) -> SupportedCipherSuite {
    let common = |inner: &CipherSuiteCommon| CipherSuiteCommon {
        hash_provider: Box::leak(Box::new(HelloRestoring(inner.hash_provider))),
        ..*inner
    };
    match *suite {
        SupportedCipherSuite::Tls12(inner) => {
            let suite = Tls12CipherSuite { common: common(&inner.common), ..*inner };
            SupportedCipherSuite::Tls12(Box::leak(Box::new(suite)))
        }
        SupportedCipherSuite::Tls13(inner) => {
            let suite = Tls13CipherSuite { common: common(&inner.common), ..*inner };
            SupportedCipherSuite::Tls13(Box::leak(Box::new(suite)))
        }
    }
}

/// The messages of a handshake as the client has sent them.
pub(super) fn restored(messages: &[u8]) -> Vec<u8> {
    let mut messages = messages.to_vec();
    swap_sni_extension_type(&mut messages);
    messages
}

/// Wraps a hash or its running state.
#[derive(Debug)]
struct HelloRestoring<T>(T);

impl Hash for HelloRestoring<&'static dyn Hash> {
    fn start(&self) -> Box<dyn Context> {
        Box::new(HelloRestoring(self.0.start()))
    }

    fn hash(&self, data: &[u8]) -> Output {
        self.0.hash(&restored(data))
    }

    fn output_len(&self) -> usize {
        self.0.output_len()
    }

    fn algorithm(&self) -> HashAlgorithm {
        self.0.algorithm()
    }
}

impl Context for HelloRestoring<Box<dyn Context>> {
    fn fork_finish(&self) -> Output {
        self.0.fork_finish()
    }

    fn fork(&self) -> Box<dyn Context> {
        Box::new(Self(self.0.fork()))
    }

    fn finish(self: Box<Self>) -> Output {
        self.0.finish()
    }

    fn update(&mut self, data: &[u8]) {
        self.0.update(&restored(data));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{CipherSuite, Options};

    #[test]
    fn only_suites_that_can_update_their_keys_have_a_record_limit() {
        let chosen = CipherSuite::parse("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256").expect("a suite");
        let restricted = Options { cipher_suites: vec![chosen], ..Options::default() };
        suites::install_default_suites();
        let installed = CryptoProvider::clone(CryptoProvider::get_default().expect("a provider"));
        for inner in [Options::default().provider(), restricted.provider(), installed] {
            let restoring = provider(inner.clone());
            for suite in inner.cipher_suites.iter().chain(&restoring.cipher_suites) {
                let (common, is_limited) = match suite {
                    SupportedCipherSuite::Tls12(versioned) => (&versioned.common, false),
                    SupportedCipherSuite::Tls13(versioned) => (
                        &versioned.common,
                        versioned.common.suite
                            != rustls::CipherSuite::TLS13_CHACHA20_POLY1305_SHA256,
                    ),
                };
                assert_eq!(common.confidentiality_limit < u64::MAX, is_limited, "{suite:?}");
            }
        }
    }
}
