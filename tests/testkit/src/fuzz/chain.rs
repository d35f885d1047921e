//! Verifies certificates and reads revocation lists.
//!
//! Changed bytes of a whole certificate end at the check of its signature. So the input is also
//! read as the extensions of a root, an intermediate and a leaf, which are then signed properly.

use std::sync::LazyLock;

use rcgen::{BasicConstraints, CertificateParams, CustomExtension, DnType, IsCa, Issuer, KeyPair};
use x509::{Certificate, Revoked, Role, Roots};

/// A time at which the certificates of rcgen are valid.
const NOW: i64 = 1_800_000_000;
/// The last numbers of the extensions below 2.5.29 that the verifier reads, except basic
/// constraints.
const EXTENSIONS: [u64; 11] = [14, 15, 17, 30, 31, 32, 33, 35, 36, 37, 54];

static KEY: LazyLock<KeyPair> =
    LazyLock::new(|| KeyPair::generate_for(&rcgen::PKCS_ED25519).expect("a key"));

pub fn run(data: &[u8]) {
    let _ = Revoked::parse(data);
    verify(data, data, &[]);
    let [root, intermediate, leaf] = signed(data);
    verify(&root, &leaf, &[&intermediate, data]);
    verify(&root, &leaf, &[&intermediate]);
}

fn verify(root: &[u8], leaf: &[u8], others: &[&[u8]]) {
    let mut roots = Roots::default();
    Certificate::parse(root).into_iter().for_each(|root| roots.add(root));
    for role in [Role::Client, Role::Server { host: "a.test" }] {
        match roots.verify(leaf, others, role, NOW) {
            Ok((_, validity)) => assert!(validity.contains(NOW)),
            Err(error) => assert!(error.to_string().contains("x509: ")),
        }
    }
}

/// Each extension is one byte that chooses it and its certificate, one byte of length, and its
/// value.
fn signed(mut data: &[u8]) -> [Vec<u8>; 3] {
    let mut all = ["root", "intermediate", "leaf"].map(|name| {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params
    });
    while let [choice, length, rest @ ..] = data {
        let (value, following) = rest.split_at(rest.len().min((*length).into()));
        let choice = usize::from(*choice);
        data = following;
        let id = [2, 5, 29, EXTENSIONS[choice / 3 % EXTENSIONS.len()]];
        all[choice % 3]
            .custom_extensions
            .push(CustomExtension::from_oid_content(&id, value.to_vec()));
    }
    [0, 1, 2].map(|at: usize| {
        let issuer = Issuer::from_params(&all[at.saturating_sub(1)], &*KEY);
        all[at].signed_by(&*KEY, &issuer).expect("a certificate").der().to_vec()
    })
}
