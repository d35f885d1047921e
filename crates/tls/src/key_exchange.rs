//! The groups for the key exchange, which are those of Go.
//!
//! The first are *hybrids* of a curve and ML-KEM, which protect recorded traffic against quantum
//! computers. They need TLS 1.3. A client sends a key share of the first group. rustls adds one of
//! the first curve, so a server without hybrids needs no second `ClientHello`.

mod p521;

use rustls::NamedGroup;
use rustls::crypto::aws_lc_rs::kx_group::{
    SECP256R1, SECP256R1MLKEM768, SECP384R1, SECP384R1MLKEM1024, X25519, X25519MLKEM768,
};
use rustls::crypto::{CryptoProvider, SupportedKxGroup};

use crate::godebug;

/// The curves that rustls prefers to X25519 and P-256.
const LARGE_CURVES: [NamedGroup; 2] = [NamedGroup::secp384r1, NamedGroup::secp521r1];

type Group = &'static dyn SupportedKxGroup;

/// The groups of this process. As in Go, `GODEBUG` can turn the hybrids off, because some firewalls
/// drop their long hello.
pub(crate) fn groups() -> Vec<Group> {
    groups_for_godebug(&godebug::of_process())
}

// DIFF(etcd): Go also has a FIPS mode that leaves X25519 out.
fn groups_for_godebug(godebug: &str) -> Vec<Group> {
    let is_on = |name: &str| godebug::value(godebug, name) != Some("0");
    let mut groups = vec![X25519MLKEM768, SECP256R1MLKEM768, X25519, SECP256R1, SECP384R1];
    // rustls takes the last hybrid for a curve, and would send its key share if it came earlier.
    groups.extend([&p521::P521, SECP384R1MLKEM1024]);
    groups.retain(|group| match group.name() {
        NamedGroup::X25519MLKEM768 => is_on("tlsmlkem"),
        NamedGroup::secp256r1MLKEM768 | NamedGroup::secp384r1MLKEM1024 => {
            is_on("tlsmlkem") && is_on("tlssecpmlkem")
        }
        _ => true,
    });
    groups
}

/// The same provider without P-384 and P-521.
///
/// Like Go's server, rustls takes a hybrid wherever the client lists it. But it then prefers these
/// curves, which are slow, and cost a round trip because few clients send a key share for them. So
/// a server uses this provider unless the client [prefers them](prefers_large_curve) too.
pub(crate) fn without_large_curves(mut provider: CryptoProvider) -> CryptoProvider {
    provider.kx_groups.retain(|group| !LARGE_CURVES.contains(&group.name()));
    provider
}

/// Whether P-384 or P-521 is the first of our curves among a client's groups.
pub(crate) fn prefers_large_curve(offered: &[NamedGroup]) -> bool {
    let is_small = |group: &NamedGroup| matches!(group, NamedGroup::X25519 | NamedGroup::secp256r1);
    offered.iter().take_while(|group| !is_small(group)).any(|group| LARGE_CURVES.contains(group))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn godebug_turns_hybrids_off() {
        let hybrids = [
            NamedGroup::X25519MLKEM768,
            NamedGroup::secp256r1MLKEM768,
            NamedGroup::secp384r1MLKEM1024,
        ];
        for (godebug, expected) in [
            ("", [true; 3]),
            ("http2debug=2,tlsmlkem=0", [false; 3]),
            ("tlssecpmlkem=0", [true, false, false]),
            ("tlsmlkem=0,tlsmlkem=1", [true; 3]),
            ("tlsmlkem,tlsmlkem=00,xtlsmlkem=0,,", [true; 3]),
        ] {
            let groups = groups_for_godebug(godebug);
            let has = |name| groups.iter().any(|group| group.name() == name);
            assert!(has(NamedGroup::X25519), "{godebug}");
            let found = hybrids.map(has);
            assert_eq!(found, expected, "{godebug}");
        }
    }
}
