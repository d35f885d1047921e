//! Path building: a depth-first search from a presented certificate to a trust anchor.
//!
//! Issuers are tried in Go's order and against Go's limit, so that both give up on the same chains.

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
const SENT_CANDIDATES_MAX: usize = 16;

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
        let leaf = parse_sent(leaf)?;
        let mut sent = Self::default();
        for der in others {
            sent.add(parse_sent(der.as_ref())?);
        }
        check_usable(&leaf, now)?;
        if let Role::Server { host } = role {
            leaf.verify_host(host)?;
        }
        let mut search = Search {
            roots: self,
            sent: &sent,
            role,
            now,
            path: vec![&leaf],
            candidates: 0,
            sent_candidates: 0,
            refusals: Refusals::default(),
        };
        let found = if self.contains(&leaf) { search.check_path() } else { search.extend_path() };
        let validity = found.map_err(|miss| search.refusals.explain(miss))?;
        if !leaf.key().is_for_tls() {
            return Err(Error::invalid("the certificate has a key of an unsupported type"));
        }
        leaf.check_key_size()?;
        Ok((leaf, validity))
    }
}

fn parse_sent(der: &[u8]) -> Result<Certificate, Error> {
    let certificate = Certificate::parse(der)?;
    if certificate.key().rsa_bits() > Some(RSA_BITS_MAX) {
        return Err(Error::Invalid(format!("RSA keys may have at most {RSA_BITS_MAX} bits")));
    }
    Ok(certificate)
}

/// The checks that apply to every certificate of a path.
fn check_usable(certificate: &Certificate, now: i64) -> Result<(), Error> {
    if certificate.extensions.has_unhandled {
        return Err(Error::invalid("unhandled critical extension"));
    }
    certificate.validity().check(now)
}

/// Why a part of the search has found no path.
enum Miss {
    /// Other issuers may still lead to one.
    DeadEnd(Error),
    /// The search has reached a limit, and ends.
    Limit(Error),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    Trusted,
    Sent,
}

struct Search<'a> {
    roots: &'a Roots,
    /// The other certificates that came with the leaf.
    sent: &'a Roots,
    role: Role<'a>,
    now: i64,
    /// The leaf, and its issuers so far.
    path: Vec<&'a Certificate>,
    candidates: usize,
    sent_candidates: usize,
    refusals: Refusals,
}

impl<'a> Search<'a> {
    /// Tries the possible issuers of the last certificate of the path, until one leads to a valid
    /// path.
    fn extend_path(&mut self) -> Result<Validity, Miss> {
        let child = *self.path.last().expect("a path begins with the leaf");
        // Go reports the last issuer that has signed the child, or else the first that has not.
        let mut last_signer = None;
        let mut first_other = None;
        for (source, pool) in [(Source::Trusted, self.roots), (Source::Sent, self.sent)] {
            for issuer in candidates(pool, child) {
                self.count_candidate()?;
                if !issuer.key().is_known() || self.path.iter().any(|it| is_same_holder(it, issuer))
                {
                    continue;
                }
                if source == Source::Sent {
                    self.count_sent_candidate()?;
                }
                if let Err(cause) =
                    issuer.check_may_sign().and_then(|()| child.check_signed_by(issuer))
                {
                    first_other.get_or_insert_with(|| refused_authority(issuer, cause));
                    continue;
                }
                match self.continue_with(issuer, source) {
                    Err(Miss::DeadEnd(error)) => last_signer = Some(error),
                    end => return end,
                }
            }
        }
        Err(Miss::DeadEnd(last_signer.or(first_other).unwrap_or(Error::UnknownAuthority)))
    }

    /// Adds a certificate that has signed the last one to the path, and goes on from there.
    fn continue_with(&mut self, issuer: &'a Certificate, source: Source) -> Result<Validity, Miss> {
        check_usable(issuer, self.now).map_err(Miss::DeadEnd)?;
        if source == Source::Sent && !issuer.extensions.is_authority {
            let text = "certificate is not authorized to sign other certificates";
            return Err(Miss::DeadEnd(Error::invalid(text)));
        }
        let intermediates = self.path.len() as u64 - 1;
        if issuer.extensions.path_length.is_some_and(|max| intermediates > max) {
            let text = "too many intermediates for path length constraint";
            return Err(Miss::DeadEnd(Error::invalid(text)));
        }
        self.path.push(issuer);
        let found = match source {
            Source::Trusted => self.check_path(),
            Source::Sent => self.extend_path(),
        };
        self.path.pop();
        found
    }

    /// Checks a path that has reached a trusted certificate.
    fn check_path(&mut self) -> Result<Validity, Miss> {
        let path = &self.path[..];
        if !policies::are_met(path) {
            self.refusals.policies += 1;
        } else if !path.iter().all(|it| it.extensions.allows(self.role)) {
            self.refusals.usages += 1;
        } else if let Err(error) = constraints::check(path) {
            self.refusals.names.get_or_insert(error);
        } else {
            return Ok(path
                .iter()
                .map(|it| it.validity())
                .fold(Validity::ALWAYS, Validity::intersect));
        }
        // The error is replaced by what `refusals` has recorded.
        Err(Miss::DeadEnd(Error::UnknownAuthority))
    }

    fn count_candidate(&mut self) -> Result<(), Miss> {
        self.candidates += 1;
        if self.candidates > CANDIDATES_MAX {
            let text = "signature check attempts limit reached while verifying certificate chain";
            return Err(Miss::Limit(Error::invalid(text)));
        }
        Ok(())
    }

    fn count_sent_candidate(&mut self) -> Result<(), Miss> {
        self.sent_candidates += 1;
        if self.sent_candidates > SENT_CANDIDATES_MAX {
            return Err(Miss::Limit(Error::Invalid(format!(
                "the chain is too long: more than {SENT_CANDIDATES_MAX} intermediates would have to be tried"
            ))));
        }
        Ok(())
    }
}

/// The certificates with the name of the child's issuer. Key identifiers only decide the order:
/// equal ones come first, and different ones last.
fn candidates<'a>(pool: &'a Roots, child: &Certificate) -> Vec<&'a Certificate> {
    let wanted = &child.extensions.issuer_key_id;
    let mut named: Vec<_> = pool.named(&child.issuer).collect();
    named.sort_by_key(|issuer| {
        let id = &issuer.extensions.key_id;
        (id != wanted, id != wanted && !id.is_empty() && !wanted.is_empty())
    });
    named
}

/// Whether two certificates have the same subject, key and names. A path with both would contain a
/// cycle.
fn is_same_holder<'a>(one: &'a Certificate, other: &'a Certificate) -> bool {
    let names = |it: &'a Certificate| it.extensions.names.as_ref().map(|names| &names.encoded);
    one.subject() == other.subject()
        && one.key_info() == other.key_info()
        && names(one) == names(other)
}

fn refused_authority(issuer: &Certificate, cause: Error) -> Error {
    match cause {
        Error::ShortKey { .. } => cause,
        cause => Error::RefusedAuthority { issuer: issuer.name(), cause: Box::new(cause) },
    }
}

/// Why the paths that reached a trusted certificate were rejected.
#[derive(Default)]
struct Refusals {
    /// The error of the first path that broke a name constraint.
    names: Option<Error>,
    usages: usize,
    policies: usize,
}

impl Refusals {
    /// The error of a search that has failed. A rejected path is more informative than a dead end
    /// or a limit.
    fn explain(&self, miss: Miss) -> Error {
        let Self { names, usages, policies } = self;
        let usage_text = format!("{usages} candidate chains with incompatible key usage, ");
        match (miss, names, usages, policies) {
            (Miss::Limit(error) | Miss::DeadEnd(error), None, 0, 0) => error,
            (_, Some(error), ..) => error.clone(),
            (_, _, _, 0) => Error::invalid("certificate specifies an incompatible key usage"),
            _ => Error::Invalid(format!(
                "no valid chains built: {}{policies} candidate chains with invalid policies",
                if *usages > 0 { &usage_text } else { "" }
            )),
        }
    }
}
