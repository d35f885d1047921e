//! The cipher suites of all clients and servers.

use std::sync::LazyLock;

use rustls::crypto::{CipherSuiteCommon, CryptoProvider, aws_lc_rs};
use rustls::{SupportedCipherSuite, Tls12CipherSuite};

/// All suites, in the order of preference. rustls needs them to be static.
pub(crate) static ALL: LazyLock<Vec<SupportedCipherSuite>> =
    LazyLock::new(|| aws_lc_rs::DEFAULT_CIPHER_SUITES.iter().map(without_record_limit).collect());

/// Gives this crate's cipher suites to libraries that set up rustls themselves, such as an S3
/// client, so that their TLS 1.2 connections are not closed at rustls's record limit either. It
/// applies to the whole process, unless that has a default provider already.
pub fn install_default_suites() {
    let provider = CryptoProvider { cipher_suites: ALL.clone(), ..aws_lc_rs::default_provider() };
    let _ = provider.install_default();
}

/// rustls lets one AES-GCM key protect 2^24 records. TLS 1.3 then updates the key. TLS 1.2 cannot,
/// so rustls would close the connection in the middle of its requests. As in Go, only the sequence
/// number limits it here. SECURITY.md gives the margin.
fn without_record_limit(suite: &SupportedCipherSuite) -> SupportedCipherSuite {
    let SupportedCipherSuite::Tls12(inner) = *suite else { return *suite };
    let common = CipherSuiteCommon { confidentiality_limit: u64::MAX, ..inner.common };
    SupportedCipherSuite::Tls12(Box::leak(Box::new(Tls12CipherSuite { common, ..*inner })))
}
