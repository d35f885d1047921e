//! The groups for the key exchange, in Go's order.
//!
//! The first are *hybrids* of a curve and ML-KEM, which protect recorded traffic against quantum
//! computers. They need TLS 1.3. A client sends a key share of the first group. rustls adds one of
//! the first curve, so a server without hybrids needs no second `ClientHello`.

use rustls::NamedGroup;
use rustls::crypto::aws_lc_rs::kx_group::{
    SECP256R1, SECP256R1MLKEM768, SECP384R1, X25519, X25519MLKEM768,
};
use rustls::crypto::{CryptoProvider, SupportedKxGroup};

use crate::godebug;

type Group = &'static dyn SupportedKxGroup;

/// The groups of this process. As in Go, `GODEBUG` can turn the hybrids off, because some firewalls
/// drop their long hello.
pub(crate) fn groups() -> Vec<Group> {
    groups_for_godebug(&godebug::of_process())
}

// DIFF(etcd): Go also has P-521 and SecP384r1MLKEM1024, and a FIPS mode that leaves X25519 out.
fn groups_for_godebug(godebug: &str) -> Vec<Group> {
    let is_on = |name: &str| godebug::value(godebug, name) != Some("0");
    let mut groups = vec![X25519MLKEM768, SECP256R1MLKEM768, X25519, SECP256R1, SECP384R1];
    groups.retain(|group| match group.name() {
        NamedGroup::X25519MLKEM768 => is_on("tlsmlkem"),
        NamedGroup::secp256r1MLKEM768 => is_on("tlsmlkem") && is_on("tlssecpmlkem"),
        _ => true,
    });
    groups
}

/// The same provider without P-384.
///
/// Like Go's server, rustls takes a hybrid wherever the client lists it. But it then prefers P-384,
/// which is slow, and costs a round trip because few clients send a key share for it. So a server
/// uses this provider unless the client [prefers P-384](prefers_p384) too.
pub(crate) fn without_p384(mut provider: CryptoProvider) -> CryptoProvider {
    provider.kx_groups.retain(|group| group.name() != NamedGroup::secp384r1);
    provider
}

/// Whether P-384 is the first of our curves among a client's groups.
pub(crate) fn prefers_p384(offered: &[NamedGroup]) -> bool {
    use NamedGroup::{X25519, secp256r1, secp384r1};
    offered.iter().find(|group| [X25519, secp256r1, secp384r1].contains(group)) == Some(&secp384r1)
}

#[cfg(test)]
mod tests {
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
            let groups = groups_for_godebug(godebug);
            let has = |name| groups.iter().any(|group| group.name() == name);
            assert!(has(NamedGroup::X25519), "{godebug}");
            let found = hybrids.map(has);
            assert_eq!(found, expected, "{godebug}");
        }
    }
}
