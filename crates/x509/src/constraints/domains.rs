//! The domains of name constraints.
//!
//! `example.com` covers itself and all names below it, `.example.com` only those below it, and an
//! empty domain all names. Case does not matter.

use std::collections::BTreeMap;

/// Stands for a dot in a key. It is less than any character, so that the names below a domain
/// directly follow it.
const DOT: u8 = 0;

/// When a name such as `*.example.com` counts as covered.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Wildcards {
    /// If every name that it stands for is covered, which a permitted subtree needs.
    MatchWholly,
    /// If any is, which is enough for an excluded subtree.
    MatchPartly,
}

#[derive(Clone, Debug)]
struct Domain {
    /// See [`key`].
    key: Vec<u8>,
    text: String,
}

/// A set of domains.
#[derive(Clone, Debug)]
pub(super) struct Domains {
    /// In the order of their keys. No domain covers another.
    sorted: Vec<Domain>,
    /// For wildcards that match partly: each key without the first label, and its index in
    /// `sorted`.
    by_parent: BTreeMap<Vec<u8>, usize>,
}

impl Domains {
    pub(super) fn new(domains: &[&str], wildcards: Wildcards) -> Self {
        let mut sorted: Vec<_> =
            domains.iter().map(|&text| Domain { key: key(text), text: text.to_owned() }).collect();
        sorted.sort_by(|one, other| one.key.cmp(&other.key));
        sorted.dedup_by(|later, earlier| covers(&earlier.key, &later.key));
        let mut by_parent = BTreeMap::new();
        if wildcards == Wildcards::MatchPartly {
            let indexed = sorted.iter().enumerate();
            by_parent.extend(
                indexed.filter_map(|(at, domain)| Some((parent(&domain.key)?.to_vec(), at))),
            );
        }
        Self { sorted, by_parent }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.sorted.is_empty()
    }

    /// The domain that covers a valid name.
    pub(super) fn find(&self, name: &str) -> Option<&str> {
        let key = key(name);
        let before = self.sorted.partition_point(|domain| domain.key <= key).checked_sub(1);
        let covering = before.filter(|at| covers(&self.sorted[*at].key, &key));
        let overlapping =
            || if name.starts_with('*') { self.by_parent.get(parent(&key)?) } else { None };
        covering.or_else(|| overlapping().copied()).map(|at| self.sorted[at].text.as_str())
    }
}

/// A name backwards and in lower case, so that it begins with the keys of the domains above it.
fn key(name: &str) -> Vec<u8> {
    name.bytes()
        .rev()
        .map(|byte| if byte == b'.' { DOT } else { byte.to_ascii_lowercase() })
        .collect()
}

fn covers(domain: &[u8], name: &[u8]) -> bool {
    let ends_with_label = domain.last().is_some_and(|last| *last != DOT);
    name.strip_prefix(domain).is_some_and(|rest| !ends_with_label || matches!(rest, [] | [DOT, ..]))
}

/// A key without the first label of its name; `None` if the name has only one.
fn parent(key: &[u8]) -> Option<&[u8]> {
    key.iter().rposition(|byte| *byte == DOT).map(|at| &key[..=at])
}
