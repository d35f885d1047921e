//! Certificate policies, by RFC 5280, section 6.1.
//!
//! etcd requires no particular policy, so policies matter only if a CA requires an explicit one.
//! Only the deepest level of the RFC's valid policy tree is needed: the path has a policy if that
//! level is not empty.

use std::collections::{BTreeMap, BTreeSet};

use crate::schema::{PolicyConstraints, PolicyInformation, PolicyMapping, parse};
use crate::{Certificate, Error};

/// The object identifier 2.5.29.32.0, which stands for every policy.
const ANY_POLICY: &[u8] = &[0x55, 0x1d, 0x20, 0];

/// The policy extensions of a certificate.
#[derive(Clone, Debug, Default)]
pub(crate) struct Policies {
    ids: BTreeSet<Vec<u8>>,
    /// The policy mappings, from issuer domain policies to subject domain policies.
    mappings: BTreeMap<Vec<u8>, Vec<Vec<u8>>>,
    /// After how many further certificates a policy is required.
    require_explicit: Option<u64>,
    /// After how many further certificates mappings no longer count.
    inhibit_mapping: Option<u64>,
    /// After how many further certificates [`ANY_POLICY`] no longer counts.
    inhibit_any: Option<u64>,
}

impl Policies {
    pub(crate) fn read_policies(&mut self, extension: &[u8]) -> Result<(), Error> {
        const INVALID: &str = "invalid certificate policies";
        let list: Vec<PolicyInformation<'_>> = parse(extension, INVALID)?;
        self.ids = list.iter().map(|policy| policy.id.0.to_vec()).collect();
        if self.ids.len() == list.len() { Ok(()) } else { Err(Error::malformed(INVALID)) }
    }

    pub(crate) fn read_mappings(&mut self, extension: &[u8]) -> Result<(), Error> {
        let list: Vec<PolicyMapping<'_>> = parse(extension, "invalid policy mappings extension")?;
        for PolicyMapping { issuer, subject, .. } in list {
            self.mappings.entry(issuer.0.to_vec()).or_default().push(subject.0.to_vec());
        }
        Ok(())
    }

    pub(crate) fn read_constraints(&mut self, extension: &[u8]) -> Result<(), Error> {
        let read: PolicyConstraints<'_> = parse(extension, "invalid policy constraints extension")?;
        self.require_explicit = read.require_explicit.0.and_then(|field| skip_certs(field.0));
        self.inhibit_mapping = read.inhibit_mapping.0.and_then(|field| skip_certs(field.0));
        Ok(())
    }

    pub(crate) fn read_inhibit_any(&mut self, extension: &[u8]) -> Result<(), Error> {
        self.inhibit_any = skip_certs(parse(extension, "invalid inhibit any policy extension")?);
        Ok(())
    }

    fn maps_any(&self) -> bool {
        self.mappings
            .iter()
            .any(|(from, to)| from == ANY_POLICY || to.iter().any(|to| to == ANY_POLICY))
    }
}

/// A negative number of certificates counts as none given.
fn skip_certs(number: i64) -> Option<u64> {
    u64::try_from(number).ok()
}

/// Whether a path, which begins with the leaf, has a policy or needs none. The root's policy
/// extensions are ignored.
pub(crate) fn are_met(path: &[&Certificate]) -> bool {
    let [leaf, intermediates @ .., _root] = path else { return true };
    // How many more certificates may follow until each restriction applies.
    let mut explicit_policy = u64::MAX;
    let mut policy_mapping = u64::MAX;
    let mut inhibit_any_policy = u64::MAX;
    // The policies that the next certificate may have; `None` below a certificate without policies.
    let mut expected = Some(BTreeSet::from([ANY_POLICY]));
    for certificate in intermediates.iter().rev() {
        let policies = &certificate.extensions.policies;
        let allows_any_policy = inhibit_any_policy > 0 || certificate.is_self_issued();
        expected =
            expected.and_then(|expected| intersect_policies(expected, policies, allows_any_policy));
        if let Some(valid) = &mut expected {
            if policy_mapping == 0 {
                valid.retain(|policy| !policies.mappings.contains_key(*policy));
            } else if policies.maps_any() {
                return false;
            } else {
                map(valid, policies);
            }
        }
        let step = u64::from(!certificate.is_self_issued());
        let count_down = |remaining: u64, limit: Option<u64>| {
            remaining.saturating_sub(step).min(limit.unwrap_or(u64::MAX))
        };
        explicit_policy = count_down(explicit_policy, policies.require_explicit);
        policy_mapping = count_down(policy_mapping, policies.inhibit_mapping);
        inhibit_any_policy = count_down(inhibit_any_policy, policies.inhibit_any);
    }
    let policies = &leaf.extensions.policies;
    let is_required = explicit_policy <= 1 || policies.require_explicit == Some(0);
    let valid = expected
        .and_then(|expected| intersect_policies(expected, policies, inhibit_any_policy > 0));
    !is_required || valid.is_some_and(|valid| !valid.is_empty())
}

/// The policies of a certificate that its issuers allow; `None` if it names no policy.
fn intersect_policies<'a>(
    expected: BTreeSet<&'a [u8]>,
    policies: &'a Policies,
    allows_any_policy: bool,
) -> Option<BTreeSet<&'a [u8]>> {
    let explicit = policies.ids.iter().map(Vec::as_slice).filter(|policy| *policy != ANY_POLICY);
    let mut valid: BTreeSet<_> = explicit
        .filter(|policy| expected.contains(policy) || expected.contains(ANY_POLICY))
        .collect();
    if allows_any_policy && policies.ids.contains(ANY_POLICY) {
        valid.extend(expected);
    }
    if policies.ids.is_empty() { None } else { Some(valid) }
}

/// Applies a certificate's policy mappings to the valid policies.
fn map<'a>(valid: &mut BTreeSet<&'a [u8]>, policies: &'a Policies) {
    let has_any = valid.contains(ANY_POLICY);
    let mut new: Vec<&[u8]> = Vec::new();
    for (from, to) in &policies.mappings {
        let was_valid = valid.remove(&from[..]);
        if was_valid || has_any {
            new.extend(to.iter().map(Vec::as_slice));
        }
    }
    valid.extend(new);
}
