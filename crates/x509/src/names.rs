//! Subject alternative names (SANs).

mod mailbox;
mod uri;

use std::net::IpAddr;

use der::{Tag, Tagged as _};

use crate::Error;
use crate::schema::{Value, parse};

pub(crate) use mailbox::Mailbox;
pub(crate) use uri::Uri;

/// The names of the kinds that Go reads.
#[derive(Clone, Debug, Default)]
pub(crate) struct Names {
    /// The raw extension, which distinguishes certificates with the same subject and key.
    pub(crate) encoded: Vec<u8>,
    pub(crate) dns: Vec<String>,
    pub(crate) addresses: Vec<IpAddr>,
    pub(crate) mail: Vec<String>,
    pub(crate) uris: Vec<Uri>,
}

/// A name in a certificate or in a constraint.
pub(crate) enum GeneralName<'a> {
    Mail(&'a str),
    Dns(&'a str),
    Uri(&'a str),
    Address(&'a [u8]),
    Other,
}

impl<'a> GeneralName<'a> {
    pub(crate) fn parse(value: Value<'a>) -> Result<Self, Error> {
        let bytes = value.0.value();
        let text = |kind: &str| {
            let text = str::from_utf8(bytes).ok().filter(|text| text.is_ascii());
            text.ok_or_else(|| Error::Malformed(format!("SAN {kind} is malformed")))
        };
        let Tag::ContextSpecific { constructed: false, number } = value.tag() else {
            return Ok(Self::Other);
        };
        Ok(match number.value() {
            1 => Self::Mail(text("rfc822Name")?),
            2 => Self::Dns(text("dNSName")?),
            6 => Self::Uri(text("uniformResourceIdentifier")?),
            7 => Self::Address(bytes),
            _ => Self::Other,
        })
    }
}

impl Names {
    pub(crate) fn parse(extension: &[u8]) -> Result<Self, Error> {
        let mut names = Self { encoded: extension.to_vec(), ..Self::default() };
        for value in parse::<Vec<Value<'_>>>(extension, "invalid subject alternative names")? {
            match GeneralName::parse(value)? {
                GeneralName::Mail(text) => names.mail.push(text.to_owned()),
                GeneralName::Dns(text) => names.dns.push(text.to_owned()),
                GeneralName::Uri(text) => names.uris.push(Uri::parse(text)?),
                GeneralName::Address(bytes) => names.addresses.push(address(bytes)?),
                GeneralName::Other => {}
            }
        }
        Ok(names)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.dns.is_empty()
            && self.addresses.is_empty()
            && self.mail.is_empty()
            && self.uris.is_empty()
    }
}

pub(crate) fn address(bytes: &[u8]) -> Result<IpAddr, Error> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    let v6 = <[u8; 16]>::try_from(bytes).map(IpAddr::from);
    v4.or(v6)
        .map_err(|_| Error::Malformed(format!("cannot parse IP address of length {}", bytes.len())))
}

/// Whether a name is empty, or consists of labels of visible characters separated by single dots.
pub(crate) fn is_domain(name: &str) -> bool {
    let is_label =
        |label: &str| !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_graphic());
    name.is_empty() || name.split('.').all(is_label)
}

/// Quotes a string as Go's errors do.
pub(crate) fn quoted(text: &str) -> String {
    gotext::quote(text.as_bytes())
}
