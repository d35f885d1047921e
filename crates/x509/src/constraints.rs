//! Name constraints: the names for which a CA may sign.
//!
//! As in Go, they apply to the SANs of all certificates below the CA, and not to subjects. Each
//! name costs one binary search, so thousands of names and of constraints are cheap.

mod domains;
mod networks;

use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::names::{GeneralName, Mailbox, Names, is_domain, quoted};
use crate::schema::{Encoded, GeneralSubtree, NameConstraints, parse};
use crate::{Certificate, Error};
use domains::{Domains, Wildcards};
use networks::{Network, Networks};

/// The constraints of one CA.
#[derive(Clone, Debug)]
pub(crate) struct Constraints {
    permitted: Subtrees,
    excluded: Subtrees,
    /// False if some are of a kind that is not checked, such as those on subjects.
    pub(crate) is_complete: bool,
}

/// The permitted or the excluded names.
#[derive(Clone, Debug)]
struct Subtrees {
    dns: Domains,
    networks: Networks,
    uris: Domains,
    mail_domains: Domains,
    mailboxes: BTreeSet<Mailbox>,
    has_other_kinds: bool,
}

impl Constraints {
    pub(crate) fn parse(extension: &[u8]) -> Result<Self, Error> {
        const INVALID: &str = "invalid NameConstraints extension";
        let Encoded { bytes, value }: Encoded<'_, NameConstraints<'_>> = parse(extension, INVALID)?;
        if bytes.len() != extension.len() {
            return Err(Error::malformed(INVALID));
        }
        let permitted = value.permitted.0.map(|list| list.0).unwrap_or_default();
        let excluded = value.excluded.0.map(|list| list.0).unwrap_or_default();
        if permitted.is_empty() && excluded.is_empty() {
            return Err(Error::malformed("empty name constraints extension"));
        }
        let permitted = Subtrees::parse(&permitted, Wildcards::MatchWholly)?;
        let excluded = Subtrees::parse(&excluded, Wildcards::MatchPartly)?;
        let is_complete = !permitted.has_other_kinds && !excluded.has_other_kinds;
        Ok(Self { permitted, excluded, is_complete })
    }

    /// Checks the names of one certificate. The error is Go's message.
    fn check(&self, names: &Names) -> Result<(), String> {
        let Self { permitted, excluded, .. } = self;
        let domains = names.uris.iter().map(|uri| Ok((uri, uri.domain()?)));
        let domains = domains.collect::<Result<Vec<_>, String>>()?;
        let mailboxes = names.mail.iter().map(|text| {
            Mailbox::parse(text).ok_or_else(|| format!("cannot parse rfc822Name {}", quoted(text)))
        });
        let mailboxes = mailboxes.collect::<Result<Vec<_>, String>>()?;
        for &address in &names.addresses {
            let is_permitted =
                permitted.networks.is_empty() || permitted.networks.find(address).is_some();
            let name = address.to_canonical();
            check_subtrees("IP address", &name, is_permitted, excluded.networks.find(address))?;
        }
        for name in &names.dns {
            if !is_domain(name) {
                return Err(format!("x509: cannot parse dnsName {}", quoted(name)));
            }
            let is_permitted = permitted.dns.is_empty() || permitted.dns.find(name).is_some();
            check_subtrees("DNS name", name, is_permitted, excluded.dns.find(name))?;
        }
        for (uri, domain) in domains {
            let is_permitted = permitted.uris.is_empty() || permitted.uris.find(domain).is_some();
            check_subtrees("URI", &uri.text, is_permitted, excluded.uris.find(domain))?;
        }
        for mailbox in &mailboxes {
            let is_permitted = (permitted.mailboxes.is_empty()
                && permitted.mail_domains.is_empty())
                || permitted.find_mailbox(mailbox).is_some();
            check_subtrees("email address", mailbox, is_permitted, excluded.find_mailbox(mailbox))?;
        }
        Ok(())
    }
}

/// Checks each certificate of a path, which begins with the leaf, against the constraints of all
/// that follow it.
pub(crate) fn check(path: &[&Certificate]) -> Result<(), Error> {
    for (at, certificate) in path.iter().enumerate() {
        let Some(names) = &certificate.extensions.names else { continue };
        let mut above = path[at + 1..]
            .iter()
            .filter_map(|certificate| certificate.extensions.constraints.as_ref());
        above.try_for_each(|constraints| constraints.check(names)).map_err(|reason| {
            Error::Invalid(format!(
                "a root or intermediate certificate is not authorized to sign for this name: {reason}"
            ))
        })?;
    }
    Ok(())
}

fn check_subtrees(
    kind: &str,
    name: &impl ToString,
    is_permitted: bool,
    exclusion: Option<impl ToString>,
) -> Result<(), String> {
    let reason = match exclusion {
        _ if !is_permitted => "not permitted by any constraint".to_owned(),
        Some(constraint) => format!("excluded by constraint {}", quoted(&constraint.to_string())),
        None => return Ok(()),
    };
    Err(format!("{kind} {} is {reason}", quoted(&name.to_string())))
}

impl Subtrees {
    fn parse(list: &[GeneralSubtree<'_>], wildcards: Wildcards) -> Result<Self, Error> {
        let mut dns = vec![];
        let mut networks = vec![];
        let mut uris = vec![];
        let mut mail_domains = vec![];
        let mut mailboxes = BTreeSet::new();
        let mut has_other_kinds = false;
        for subtree in list {
            match GeneralName::parse(subtree.base)? {
                GeneralName::Dns(text) => dns.push(domain("dnsName", text)?),
                GeneralName::Address(bytes) => networks.push(Network::parse(bytes)?),
                GeneralName::Uri(text) if text.parse::<IpAddr>().is_ok() => {
                    return Err(invalid("URI", text));
                }
                GeneralName::Uri(text) => uris.push(domain("URI", text)?),
                GeneralName::Mail(text) if text.contains('@') => {
                    mailboxes
                        .insert(Mailbox::parse(text).ok_or_else(|| invalid("rfc822Name", text))?);
                }
                GeneralName::Mail(text) => mail_domains.push(domain("rfc822Name", text)?),
                GeneralName::Other => has_other_kinds = true,
            }
        }
        Ok(Self {
            dns: Domains::new(&dns, wildcards),
            networks: Networks::new(networks),
            uris: Domains::new(&uris, wildcards),
            mail_domains: Domains::new(&mail_domains, wildcards),
            mailboxes,
            has_other_kinds,
        })
    }

    /// The constraint that covers a mail address.
    fn find_mailbox(&self, mailbox: &Mailbox) -> Option<String> {
        let exact = self.mailboxes.get(mailbox).map(Mailbox::to_string);
        exact.or_else(|| self.mail_domains.find(&mailbox.domain).map(str::to_owned))
    }
}

/// Checks the domain of a constraint, which may begin with a dot.
fn domain<'a>(kind: &str, text: &'a str) -> Result<&'a str, Error> {
    let is_valid = text != "." && is_domain(text.strip_prefix('.').unwrap_or(text));
    if is_valid { Ok(text) } else { Err(invalid(kind, text)) }
}

fn invalid(kind: &str, text: &str) -> Error {
    Error::Malformed(format!("failed to parse {kind} constraint {}", quoted(text)))
}
