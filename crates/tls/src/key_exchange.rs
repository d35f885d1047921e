//! The groups for the key exchange, in Go's order.
//!
//! The first are *hybrids* of a curve and ML-KEM, which protect recorded traffic against quantum
//! computers. They need TLS 1.3. A client sends a key share of the first group. rustls adds one of
//! that hybrid's curve, so a server without hybrids needs no second `ClientHello`.

use rustls::crypto::aws_lc_rs::kx_group::{
    SECP256R1, SECP256R1MLKEM768, SECP384R1, X25519, X25519MLKEM768,
};
use rustls::crypto::{ActiveKeyExchange, CryptoProvider, SupportedKxGroup};
use rustls::{Error, NamedGroup, ProtocolVersion};

type Group = &'static dyn SupportedKxGroup;

/// The groups of this process. As in Go, `GODEBUG` can turn the hybrids off, because some firewalls
/// drop their long hello.
pub(crate) fn groups() -> Vec<Group> {
    groups_for_godebug(&std::env::var("GODEBUG").unwrap_or_default())
}

// DIFF(etcd): Go also has P-521 and SecP384r1MLKEM1024, and a FIPS mode that leaves X25519 out.
fn groups_for_godebug(godebug: &str) -> Vec<Group> {
    let is_on =
        |name: &str| godebug.rsplit(',').find_map(|word| word.strip_prefix(name)) != Some("0");
    let mut groups = vec![X25519MLKEM768, SECP256R1MLKEM768, X25519, SECP256R1, SECP384R1];
    groups.retain(|group| match group.name() {
        NamedGroup::X25519MLKEM768 => is_on("tlsmlkem="),
        NamedGroup::secp256r1MLKEM768 => is_on("tlsmlkem=") && is_on("tlssecpmlkem="),
        _ => true,
    });
    groups
}

/// The same provider, with only its hybrids for TLS 1.3.
///
/// Go's server takes a hybrid wherever the client lists it, and rustls takes the first of the
/// client's groups that it has. So a server uses this provider for the clients that offer a hybrid.
pub(crate) fn requiring_hybrids(mut provider: CryptoProvider) -> CryptoProvider {
    static CURVES: [OnlyTls12; 3] = [OnlyTls12(X25519), OnlyTls12(SECP256R1), OnlyTls12(SECP384R1)];
    provider.kx_groups.retain(|group| !group.usable_for_version(ProtocolVersion::TLSv1_2));
    for curve in &CURVES {
        provider.kx_groups.push(curve);
    }
    provider
}

/// Whether a provider can use one of a client's groups in TLS 1.3.
pub(crate) fn supports_any_group(provider: &CryptoProvider, offered: &[NamedGroup]) -> bool {
    provider.kx_groups.iter().any(|group| {
        group.usable_for_version(ProtocolVersion::TLSv1_3) && offered.contains(&group.name())
    })
}

/// A curve that is kept for handshakes that negotiate TLS 1.2.
#[derive(Debug)]
struct OnlyTls12(Group);

impl SupportedKxGroup for OnlyTls12 {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        self.0.start()
    }

    fn name(&self) -> NamedGroup {
        self.0.name()
    }

    fn usable_for_version(&self, version: ProtocolVersion) -> bool {
        version == ProtocolVersion::TLSv1_2
    }
}

#[cfg(test)]
mod tests {
    use rustls::crypto::aws_lc_rs::default_provider;

    use super::*;

    #[test]
    fn godebug_turns_hybrids_off() {
        let hybrids = [NamedGroup::X25519MLKEM768, NamedGroup::secp256r1MLKEM768];
        for (godebug, expected) in [
            ("", [true, true]),
            ("http2debug=2,tlsmlkem=0", [false, false]),
            ("tlssecpmlkem=0", [true, false]),
            ("tlsmlkem=0,tlsmlkem=1", [true, true]),
            ("tlsmlkem,tlsmlkem=00,xtlsmlkem=0,,", [true, true]),
        ] {
            let inner =
                CryptoProvider { kx_groups: groups_for_godebug(godebug), ..default_provider() };
            assert!(supports_any_group(&inner, &[NamedGroup::X25519]), "{godebug}");
            let strict = requiring_hybrids(inner);
            let found =
                hybrids.map(|hybrid| supports_any_group(&strict, &[NamedGroup::X25519, hybrid]));
            assert_eq!(found, expected, "{godebug}");
        }
    }
}
