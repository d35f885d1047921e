//! Chains and CRLs that are malformed, or crafted to be expensive to verify.

use data_encoding::BASE64;
use proptest::collection::vec;
use proptest::prelude::*;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CidrSubnet, DnType,
    GeneralSubtree, IsCa, Issuer, KeyIdMethod, KeyPair, NameConstraints, PublicKeyData,
    RevokedCertParams, SignatureAlgorithm, date_time_ymd,
};
use testkit::fuzz::chain;
use x509::{Certificate, Revoked, Role, Roots};

const NOW: i64 = 1_800_000_000;

/// The name and key of a certificate.
struct Subject {
    params: CertificateParams,
    key: KeyPair,
}

impl Subject {
    fn new(name: &str, dns_names: Vec<String>) -> Self {
        let mut params = CertificateParams::new(dns_names).expect("names");
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self { params, key: KeyPair::generate().expect("a key") }
    }

    fn issuer(&self) -> Issuer<'_, &KeyPair> {
        Issuer::from_params(&self.params, &self.key)
    }

    fn sign(&self, other: &Self) -> Vec<u8> {
        other.params.signed_by(&other.key, &self.issuer()).expect("a certificate").der().to_vec()
    }

    /// Verifies a client's chain with this one as the root, and returns the error's message.
    fn verify_chain(&self, chain: &[Vec<u8>]) -> String {
        let mut roots = Roots::default();
        roots.add(Certificate::parse(&self.sign(self)).expect("a root"));
        let verified = roots.verify(&chain[0], &chain[1..], Role::Client, NOW);
        verified.map_or_else(|error| error.to_string(), |_| "accepted".to_owned())
    }
}

#[test]
fn long_chains_are_rejected_at_the_stated_limits() {
    let subjects: Vec<_> = (0..=100).map(|at| Subject::new(&at.to_string(), Vec::new())).collect();
    let chain: Vec<_> = subjects.windows(2).rev().map(|pair| pair[0].sign(&pair[1])).collect();
    let last = |count: usize| subjects[0].verify_chain(&chain[chain.len() - count..]);
    assert_eq!(last(17), "accepted");
    let too_long = "x509: the chain is too long: ";
    assert_eq!(last(18), format!("{too_long}more than 16 intermediates would have to be tried"));
    assert_eq!(last(100), format!("{too_long}it has 100 certificates, and at most 32 are allowed"));
    // The number alone decides, before anything is parsed.
    assert_eq!(subjects[0].verify_chain(&vec![Vec::new(); 100]), last(100));
}

/// A P-384 key whose private half the test does not have.
struct ForeignKey(Vec<u8>);

impl PublicKeyData for ForeignKey {
    fn der_bytes(&self) -> &[u8] {
        &self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &rcgen::PKCS_ECDSA_P384_SHA384
    }
}

#[test]
fn a_distrusted_key_is_rejected_even_in_the_bundle() {
    const POINT: &[u8] = b"BOee2cBKl3PEc15RER2oWsK9XmSrN0uA4Sy8IDjsHk8OO4EvyYWeHmevsE4vi8l/dIW6ZaqRHuik5Fti1cwD1WvmeLPDjLTck3yiRg4jhFPIkpNdKdRPkeFWBrY8ztq0aA==";
    let key = ForeignKey(BASE64.decode(POINT).expect("base64"));
    let root = Subject::new("root", Vec::new());
    let signed = Subject::new("bad", Vec::new()).params.signed_by(&key, &root.issuer());
    let der = signed.expect("a certificate").der().to_vec();
    let error = root.verify_chain(std::slice::from_ref(&der));
    assert!(error.starts_with(r#"x509: no valid chains built: the key of certificate "bad" is"#));

    let mut roots = Roots::default();
    roots.add(Certificate::parse(&der).expect("a root"));
    let verified = roots.verify(&der, &[[0; 0]; 0], Role::Client, NOW);
    assert_eq!(verified.expect_err("distrusted").to_string(), error);
}

#[test]
fn an_excluded_network_may_be_named_by_any_of_its_addresses() {
    let mut root = Subject::new("root", Vec::new());
    let network = |address| GeneralSubtree::IpAddress(CidrSubnet::V4(address, [255, 255, 255, 0]));
    root.params.name_constraints = Some(NameConstraints {
        permitted_subtrees: Vec::new(),
        excluded_subtrees: vec![network([10, 0, 0, 0]), network([192, 0, 2, 200])],
    });
    for (address, is_accepted) in
        [("192.0.2.7", false), ("192.0.2.201", false), ("192.0.3.7", true)]
    {
        let leaf = root.sign(&Subject::new("leaf", vec![address.to_owned()]));
        assert_eq!(root.verify_chain(&[leaf]) == "accepted", is_accepted, "{address}");
    }
}

#[test]
fn ml_dsa_signatures_are_verified() {
    let sets = [&rcgen::PKCS_ML_DSA_44, &rcgen::PKCS_ML_DSA_65, &rcgen::PKCS_ML_DSA_87];
    let subject = |name, set| Subject {
        key: KeyPair::generate_for(set).expect("a key"),
        ..Subject::new(name, Vec::new())
    };
    for set in sets {
        let root = subject("root", set);
        let leaf = subject("leaf", set);
        assert_eq!(root.verify_chain(&[root.sign(&leaf)]), "accepted");
        for forged_set in sets {
            let error = root.verify_chain(&[subject("root", forged_set).sign(&leaf)]);
            assert!(error.contains("signed by unknown authority"), "{error}");
        }
    }
}

#[test]
fn cyclic_issuers_end_the_search() {
    let root = Subject::new("root", Vec::new());
    let leaf = Subject::new("leaf", Vec::new());
    for (count, expected) in [(2, "signed by unknown authority"), (5, "the chain is too long")] {
        // All CAs cross-sign each other, so the number of paths grows factorially.
        let all: Vec<_> = (0..count).map(|at| Subject::new(&at.to_string(), Vec::new())).collect();
        let mut chain = vec![all[0].sign(&leaf)];
        chain.extend(all.iter().flat_map(|one| all.iter().map(|other| one.sign(other))));
        let text = root.verify_chain(&chain);
        assert!(text.contains(expected), "{text}");
    }
}

#[test]
fn thousands_of_names_are_checked_against_thousands_of_constraints() {
    let names = |form: fn(usize) -> String| (0..5000).map(form).collect::<Vec<_>>();
    let subtrees = |form| names(form).into_iter().map(GeneralSubtree::DnsName).collect();
    let mut root = Subject::new("root", Vec::new());
    root.params.name_constraints = Some(NameConstraints {
        permitted_subtrees: subtrees(|at| format!("d{at}.test")),
        excluded_subtrees: subtrees(|at| format!("secret.d{at}.test")),
    });
    for (last, expected) in [
        ("d7.test", "accepted"),
        ("ad7.test", "\"ad7.test\" is not permitted by any constraint"),
        ("a.SECRET.d7.test", "is excluded by constraint \"secret.d7.test\""),
        ("*.d4999.test", "is excluded by constraint \"secret.d4999.test\""),
    ] {
        let mut own = names(|at| format!("a.d{at}.test"));
        own.push(last.to_owned());
        let text = root.verify_chain(&[root.sign(&Subject::new("leaf", own))]);
        assert!(text.ends_with(expected), "{text}");
    }
}

/// If part of a file were skipped, the certificates in that part would be let in.
#[test]
fn a_file_of_lists_that_is_cut_off_or_corrupted_is_rejected_as_a_whole() {
    let root = Subject::new("root", Vec::new());
    let mut leaf = Subject::new("leaf", Vec::new());
    leaf.params.serial_number = Some(2.into());
    let leaf = Certificate::parse(&root.sign(&leaf)).expect("a certificate");
    let [first, second] = [1, 2].map(|serial| {
        let serial_number = serial.into();
        let revocation_time = date_time_ymd(2020, 1, 1);
        let revoked = RevokedCertParams {
            serial_number,
            revocation_time,
            reason_code: None,
            invalidity_date: None,
        };
        let params = CertificateRevocationListParams {
            this_update: revocation_time,
            next_update: date_time_ymd(2021, 1, 1),
            crl_number: 1.into(),
            issuing_distribution_point: None,
            revoked_certs: vec![revoked],
            key_identifier_method: KeyIdMethod::Sha256,
        };
        params.signed_by(&root.issuer()).expect("a list")
    });
    let accepts_leaf =
        |file: &[u8]| Revoked::parse(file).is_ok_and(|revoked| !revoked.contains(&leaf));
    let pems = [&first, &second].map(|list| list.pem().expect("PEM").into_bytes());
    let ders = [&first, &second].map(|list| list.der().to_vec());
    for (first, second, min_len) in [
        (&pems[0], &pems[1], "-----BEGIN X509 CRL".len()),
        (&ders[0], &pems[1], "-----BEGIN X509 CRL".len()),
        (&ders[0], &ders[1], 1),
    ] {
        let complete = [&first[..], second].concat();
        assert!(accepts_leaf(first) && Revoked::parse(&complete).expect("lists").contains(&leaf));
        for length in first.len() + min_len..complete.len() {
            assert!(!accepts_leaf(&complete[..length]), "cut at {length}");
        }
    }
    for at in 0..pems[1].len() {
        let mut corrupted = pems[1].clone();
        corrupted[at] = b'!';
        assert!(!accepts_leaf(&[&pems[0][..], &corrupted].concat()), "damaged at {at}");
    }
    assert!(!accepts_leaf(&[&pems[0][..], &ders[1]].concat()), "DER after PEM");
}

/// Extensions in the format of the fuzz target, whose values look like ASN.1.
fn extensions() -> impl Strategy<Value = Vec<u8>> {
    let with_length = |first: u8, rest: Vec<u8>| [vec![first, rest.len() as u8], rest].concat();
    let tag = prop::sample::select(&[1, 2, 3, 4, 6, 0x80, 0x81, 0x82, 0x86, 0x87][..]);
    let byte = prop::sample::select(&b"a.*@:/[]%\"\\\x00\x01\xff"[..]);
    let plain = (tag, vec(byte, 0..9)).prop_map(move |(tag, bytes)| with_length(tag, bytes));
    let value = plain.prop_recursive(3, 8, 2, move |inner| {
        let tag = prop::sample::select(&[0x30, 0x30, 0xa0, 0xa1][..]);
        (tag, vec(inner, 0..3)).prop_map(move |(tag, parts)| with_length(tag, parts.concat()))
    });
    let extension =
        (any::<u8>(), value).prop_map(move |(choice, value)| with_length(choice, value));
    vec(extension, 0..3).prop_map(|extensions| extensions.concat())
}

proptest! {
    #[test]
    fn any_extensions_are_checked_without_a_panic(data in extensions()) {
        chain::run(&data);
    }
}
