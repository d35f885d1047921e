//! Path building: a depth-first search from a presented certificate to a trust anchor.
//!
//! Issuers are tried in Go's order and against Go's limit, so that both give up on the same chains.

use crate::distrust::is_distrusted;
use crate::key::RSA_BITS_MAX;
use crate::{Certificate, Error, Roots, Validity, constraints, policies};

/// The maximum number of certificates that the remote peer may send.
// DIFF(etcd): Go takes as many as fit into 256 KiB.
pub const CERTIFICATES_MAX: usize = 32;
/// The maximum number of issuers that one search tries, as in Go.
const CANDIDATES_MAX: usize = 100;
/// The maximum number of those issuers that come from the remote peer. It chooses their keys, and
/// so the cost of each signature check.
// DIFF(etcd): Go has only the limit of all candidates.
const PRESENTED_CANDIDATES_MAX: usize = 16;

/// The purpose for which the remote peer's certificate must be valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role<'a> {
    /// For a client.
    Client,
    /// For a server.
    Server {
        /// The name or address that was dialed.
        host: &'a str,
    },
}

impl Roots {
    /// Verifies the chain that the remote peer presented in a handshake: the leaf, followed by
    /// intermediates in any order. `now` is in seconds since the Unix epoch. Returns the
    /// certificate, and the period in which its whole path is valid.
    ///
    /// # Errors
    /// If there is no valid path to a trusted certificate.
    pub fn verify(
        &self,
        leaf: &[u8],
        others: &[impl AsRef<[u8]>],
        role: Role<'_>,
        now: i64,
    ) -> Result<(Certificate, Validity), Error> {
        if others.len() >= CERTIFICATES_MAX {
            return Err(Error::Invalid(format!(
                "the chain is too long: it has {} certificates, and at most {CERTIFICATES_MAX} are allowed",
                others.len() + 1
            )));
        }
        let leaf = parse_presented(leaf)?;
        let mut presented = Self::default();
        for der in others {
            presented.add(parse_presented(der.as_ref())?);
        }
        check_usable(&leaf, now)?;
        if let Role::Server { host } = role {
            leaf.verify_host(host)?;
        }
        let mut search = Search {
            roots: self,
            presented: &presented,
            role,
            now,
            path: vec![&leaf],
            candidates_tried: 0,
            presented_candidates_tried: 0,
            rejections: Rejections::default(),
        };
        let result = if self.contains(&leaf) { search.check_path() } else { search.extend_path() };
        let validity = result.map_err(|failure| search.rejections.explain(failure))?;
        if !leaf.key().can_sign_handshake() {
            return Err(Error::invalid("the certificate has a key of an unsupported type"));
        }
        leaf.check_key_size()?;
        Ok((leaf, validity))
    }
}

fn parse_presented(der: &[u8]) -> Result<Certificate, Error> {
    let certificate = Certificate::parse(der)?;
    if certificate.key().rsa_bits() > Some(RSA_BITS_MAX) {
        return Err(Error::Invalid(format!("RSA keys may have at most {RSA_BITS_MAX} bits")));
    }
    Ok(certificate)
}

/// The checks that apply to every certificate of a path.
fn check_usable(certificate: &Certificate, now: i64) -> Result<(), Error> {
    if certificate.extensions.has_unhandled_critical {
        return Err(Error::invalid("unhandled critical extension"));
    }
    certificate.validity().check(now)
}

/// Why a part of the search has found no path.
enum SearchError {
    /// Other issuers may still lead to one.
    DeadEnd(Error),
    /// The search has reached a limit, and ends.
    Limit(Error),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    Trusted,
    Presented,
}

struct Search<'a> {
    roots: &'a Roots,
    /// The other certificates that came with the leaf.
    presented: &'a Roots,
    role: Role<'a>,
    now: i64,
    /// The leaf, and its issuers so far.
    path: Vec<&'a Certificate>,
    candidates_tried: usize,
    presented_candidates_tried: usize,
    rejections: Rejections,
}

impl<'a> Search<'a> {
    /// Tries the possible issuers of the last certificate of the path, until one leads to a valid
    /// path.
    fn extend_path(&mut self) -> Result<Validity, SearchError> {
        let child = *self.path.last().expect("a path begins with the leaf");
        // Go reports the last issuer that has signed the child, or else the first that has not.
        let mut last_signer_error = None;
        let mut first_non_signer_error = None;
        for (source, pool) in [(Source::Trusted, self.roots), (Source::Presented, self.presented)] {
            for issuer in candidates(pool, child) {
                self.count_candidate()?;
                if !issuer.key().is_known()
                    || self.path.iter().any(|certificate| is_same_entity(certificate, issuer))
                {
                    continue;
                }
                if source == Source::Presented {
                    self.count_presented_candidate()?;
                }
                if let Err(cause) =
                    issuer.check_may_sign().and_then(|()| child.check_signed_by(issuer))
                {
                    first_non_signer_error.get_or_insert_with(|| rejected_authority(issuer, cause));
                    continue;
                }
                match self.continue_with(issuer, source) {
                    Err(SearchError::DeadEnd(error)) => last_signer_error = Some(error),
                    end => return end,
                }
            }
        }
        Err(SearchError::DeadEnd(
            last_signer_error.or(first_non_signer_error).unwrap_or(Error::UnknownAuthority),
        ))
    }

    /// Adds a certificate that has signed the last one to the path, and goes on from there.
    fn continue_with(
        &mut self,
        issuer: &'a Certificate,
        source: Source,
    ) -> Result<Validity, SearchError> {
        check_usable(issuer, self.now).map_err(SearchError::DeadEnd)?;
        if source == Source::Presented && !issuer.extensions.is_ca {
            let text = "certificate is not authorized to sign other certificates";
            return Err(SearchError::DeadEnd(Error::invalid(text)));
        }
        let intermediates = self.path.len() as u64 - 1;
        if issuer.extensions.path_length.is_some_and(|max| intermediates > max) {
            let text = "too many intermediates for path length constraint";
            return Err(SearchError::DeadEnd(Error::invalid(text)));
        }
        self.path.push(issuer);
        let result = match source {
            Source::Trusted => self.check_path(),
            Source::Presented => self.extend_path(),
        };
        self.path.pop();
        result
    }

    /// Checks a path that has reached a trusted certificate.
    fn check_path(&mut self) -> Result<Validity, SearchError> {
        let path = &self.path[..];
        if !policies::are_met(path) {
            self.rejections.policies += 1;
        } else if !path.iter().all(|certificate| certificate.extensions.allows(self.role)) {
            self.rejections.key_usage_failures += 1;
        } else if let Err(error) = constraints::check(path) {
            self.rejections.names.get_or_insert(error);
        } else if let Some(certificate) = path.iter().find(|certificate| is_distrusted(certificate))
        {
            self.rejections.distrusted.get_or_insert_with(|| certificate.name());
        } else {
            return Ok(path
                .iter()
                .map(|certificate| certificate.validity())
                .fold(Validity::ALWAYS, Validity::intersect));
        }
        // The error is replaced by what `rejections` has recorded.
        Err(SearchError::DeadEnd(Error::UnknownAuthority))
    }

    fn count_candidate(&mut self) -> Result<(), SearchError> {
        self.candidates_tried += 1;
        if self.candidates_tried > CANDIDATES_MAX {
            let text = "signature check attempts limit reached while verifying certificate chain";
            return Err(SearchError::Limit(Error::invalid(text)));
        }
        Ok(())
    }

    fn count_presented_candidate(&mut self) -> Result<(), SearchError> {
        self.presented_candidates_tried += 1;
        if self.presented_candidates_tried > PRESENTED_CANDIDATES_MAX {
            return Err(SearchError::Limit(Error::Invalid(format!(
                "the chain is too long: more than {PRESENTED_CANDIDATES_MAX} intermediates would have to be tried"
            ))));
        }
        Ok(())
    }
}

/// The certificates with the name of the child's issuer. Key identifiers only decide the order:
/// equal ones come first, and different ones last.
fn candidates<'a>(pool: &'a Roots, child: &Certificate) -> Vec<&'a Certificate> {
    let authority_key_id = &child.extensions.authority_key_id;
    let mut issuers: Vec<_> = pool.with_subject(&child.issuer).collect();
    issuers.sort_by_key(|issuer| {
        let id = &issuer.extensions.subject_key_id;
        (
            id != authority_key_id,
            id != authority_key_id && !id.is_empty() && !authority_key_id.is_empty(),
        )
    });
    issuers
}

/// Whether two certificates have the same subject, key and names. A path with both would contain a
/// cycle.
fn is_same_entity<'a>(one: &'a Certificate, other: &'a Certificate) -> bool {
    let names = |certificate: &'a Certificate| {
        certificate.extensions.names.as_ref().map(|names| &names.encoded)
    };
    one.subject() == other.subject()
        && one.key_info() == other.key_info()
        && names(one) == names(other)
}

fn rejected_authority(issuer: &Certificate, cause: Error) -> Error {
    match cause {
        Error::ShortKey { .. } => cause,
        cause => Error::RefusedAuthority { issuer: issuer.name(), cause: Box::new(cause) },
    }
}

/// Why the paths that reached a trusted certificate were rejected.
#[derive(Default)]
struct Rejections {
    /// The error of the first path that broke a name constraint.
    names: Option<Error>,
    key_usage_failures: usize,
    policies: usize,
    /// The name of the first certificate with a distrusted key.
    distrusted: Option<String>,
}

impl Rejections {
    /// The error of a search that has failed. A rejected path is more informative than a dead end
    /// or a limit.
    fn explain(&self, failure: SearchError) -> Error {
        let Self { names, key_usage_failures: usages, policies, distrusted } = self;
        if let (Some(name), None, 0, 0) = (distrusted, names, usages, policies) {
            return Error::Invalid(format!(
                "no valid chains built: the key of certificate {} is distrusted; get a certificate from another authority",
                gotext::quote(name.as_bytes())
            ));
        }
        let usage_text = format!("{usages} candidate chains with incompatible key usage, ");
        match (failure, names, usages, policies) {
            (SearchError::Limit(error) | SearchError::DeadEnd(error), None, 0, 0) => error,
            (_, Some(error), ..) => error.clone(),
            (_, _, _, 0) => Error::invalid("certificate specifies an incompatible key usage"),
            _ => Error::Invalid(format!(
                "no valid chains built: {}{policies} candidate chains with invalid policies",
                if *usages > 0 { &usage_text } else { "" }
            )),
        }
    }
}
