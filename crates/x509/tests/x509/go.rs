//! Compares the verifier with Go's `crypto/x509`, on the chains that `conformance/go/cmd/chains`
//! generates.
//!
//! The results differ between releases of Go, so this test reads a recorded sample.
//! `conformance/chains.sh` runs it on thousands of chains from the Go in use, whose file it
//! names in `CHAINS_FILE`.

#![expect(clippy::print_stdout, reason = "reports for people to read")]

use std::collections::BTreeMap;
use std::env;
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};

use data_encoding::BASE64;
use serde::Deserialize;
use x509::{Certificate, Error, Revoked, Role, Roots, Validity};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
const SAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/testdata/chains.jsonl");

/// A reason to reject what Go accepts.
struct Difference {
    /// Words of its entry in `conformance/differences.md`.
    entry: &'static str,
    /// The maximum number of chains in 10,000 that it may explain, so that it cannot hide a bug.
    share_max: usize,
    /// Gets the text of our error.
    applies: fn(&Case, &str) -> bool,
}

const DIFFERENCES: [Difference; 5] = [
    Difference { entry: "RSA key below 2,048 bits", share_max: 150, applies: |case, _| case.weak },
    Difference {
        entry: "Ed25519 key of small order",
        share_max: 35,
        applies: |case, error| {
            case.about.contains("small-order Ed25519") && error.contains("Ed25519 verification")
        },
    },
    Difference {
        entry: "more than 32 certificates",
        share_max: 150,
        applies: |case, error| case.chain.len() > 17 && error.contains("the chain is too long"),
    },
    Difference {
        entry: "ASN.1 tag",
        share_max: 10,
        applies: |_, error| error.contains("unknown/unsupported ASN.1 DER tag"),
    },
    Difference {
        entry: "RSA-PSS whose lengths",
        share_max: 10,
        applies: |case, error| case.about.contains("PSS") && error.contains("unimplemented"),
    },
];

/// A chain, and Go's result on it.
#[derive(Deserialize)]
struct Case {
    index: u64,
    about: String,
    roots: Vec<String>,
    chain: Vec<String>,
    role: String,
    host: String,
    now: i64,
    /// Empty if Go accepts the chain.
    error: String,
    stage: String,
    common_name: String,
    weak: bool,
    /// The earliest start and the latest end of the paths that Go has found.
    valid_from: i64,
    valid_until: i64,
    #[serde(default)]
    lists: Vec<String>,
    revoked: bool,
}

fn decode(texts: &[String]) -> Vec<Vec<u8>> {
    texts.iter().map(|text| BASE64.decode(text.as_bytes()).expect("base64")).collect()
}

fn certificates(texts: &[String]) -> impl Iterator<Item = Certificate> {
    decode(texts).into_iter().flat_map(|der| Certificate::parse(&der))
}

impl Case {
    fn verify(&self) -> Result<(Certificate, Validity), Error> {
        let mut roots = Roots::default();
        for der in decode(&self.roots) {
            roots.add(Certificate::parse(&der)?);
        }
        let role =
            if self.role == "client" { Role::Client } else { Role::Server { host: &self.host } };
        let chain = decode(&self.chain);
        roots.verify(&chain[0], &chain[1..], role, self.now)
    }

    /// If so, Go follows paths that we do not, and may reject the chain for another reason.
    fn has_short_key(&self) -> bool {
        certificates(&self.roots)
            .chain(certificates(&self.chain))
            .any(|certificate| certificate.check_key_size().is_err())
    }

    /// Returns how both sides agree, or what is wrong.
    fn compare(&self) -> Result<&'static str, String> {
        let error = match self.verify() {
            Ok(_) if !self.error.is_empty() => {
                return Err(format!("only Go refuses: {}", self.error));
            }
            Ok(_) if self.weak => return Err("a weak key is accepted".to_owned()),
            Ok((leaf, validity)) => return self.compare_accepted(&leaf, validity),
            Err(error) => error,
        };
        let difference = DIFFERENCES
            .iter()
            .find(|difference_rule| (difference_rule.applies)(self, &error.to_string()));
        if self.error.is_empty() {
            return difference
                .map(|difference_rule| difference_rule.entry)
                .ok_or_else(|| format!("only we refuse: {error}"));
        }
        let is_own_rule = difference.is_some() || self.has_short_key();
        if self.stage == "verify" && !is_own_rule && cause(&error.to_string()) != cause(&self.error)
        {
            return Err(format!("Go says {:?}, and we say {:?}", self.error, error.to_string()));
        }
        Ok("both refuse")
    }

    fn compare_accepted(
        &self,
        leaf: &Certificate,
        validity: Validity,
    ) -> Result<&'static str, String> {
        if leaf.common_name() != self.common_name {
            return Err(format!(
                "the user is {:?}, not {:?}",
                leaf.common_name(),
                self.common_name
            ));
        }
        let go = Validity { not_before: self.valid_from, not_after: self.valid_until };
        if validity.intersect(go) != validity || !validity.contains(self.now) {
            return Err(format!("sessions would last for {validity:?}, and in Go for {go:?}"));
        }
        if !self.lists.is_empty() {
            let block =
                |list| format!("-----BEGIN X509 CRL-----\n{list}\n-----END X509 CRL-----\n");
            let pem: String = self.lists.iter().map(block).collect();
            for file in [pem.into_bytes(), decode(&self.lists).concat()] {
                let revoked = Revoked::parse(&file).map_err(|error| error.to_string())?;
                if certificates(&self.chain).any(|certificate| revoked.contains(&certificate))
                    != self.revoked
                {
                    return Err(format!("revoked in Go: {}", self.revoked));
                }
            }
        }
        Ok("both accept")
    }
}

/// An error's message without the details: names, dates, and guesses about the issuer.
fn cause(text: &str) -> &str {
    let text = text.strip_prefix("x509: ").unwrap_or(text);
    text.split([':', '(']).next().unwrap_or(text)
}

#[test]
fn generated_chains_verify_as_in_go() {
    let generated = env::var_os("CHAINS_FILE");
    let file = File::open(generated.as_deref().unwrap_or(SAMPLE.as_ref())).expect("the chains");
    let mut totals = BTreeMap::<_, usize>::new();
    let mut failures = Vec::new();
    for line in BufReader::new(file).lines() {
        let case: Case = serde_json::from_str(&line.expect("a line")).expect("a case");
        match case.compare() {
            Ok(outcome) => *totals.entry(outcome).or_default() += 1,
            Err(reason) => failures.push(format!("{} ({}): {reason}", case.index, case.about)),
        }
    }
    println!("{totals:#?}");
    assert!(failures.is_empty(), "{} chains differ:\n{}", failures.len(), failures.join("\n"));
    let count: usize = totals.values().sum();
    assert!(totals["both accept"] > count / 3 && totals["both refuse"] > count / 3);
    // The sample has each kind of chain once, however rare it is, so the shares say nothing about
    // it.
    if generated.is_some() {
        for Difference { entry, share_max, .. } in DIFFERENCES {
            let explained = totals.get(entry).copied().unwrap_or(0);
            assert!(explained * 10_000 <= share_max * count, "{explained} chains: {entry}");
        }
    }
}

#[test]
fn each_difference_is_documented() {
    let page = fs::read_to_string(format!("{ROOT}/conformance/differences.md")).expect("the page");
    let page = page.split_whitespace().collect::<Vec<_>>().join(" ");
    for Difference { entry, .. } in DIFFERENCES {
        assert!(page.contains(entry), "conformance/differences.md has no entry about {entry:?}");
    }
}
