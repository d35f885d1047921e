//! URI SANs, which must be valid for Go's `net/url`.

use std::net::{Ipv4Addr, Ipv6Addr};

use super::{is_domain, quoted};
use crate::Error;

/// A valid URI.
#[derive(Clone, Debug)]
pub(crate) struct Uri {
    pub(crate) text: String,
    /// With its port; empty if the URI has no host.
    host: String,
}

impl Uri {
    /// Parses a URI in ASCII.
    pub(crate) fn parse(text: &str) -> Result<Self, Error> {
        match host(text).filter(|host| is_domain(host)) {
            Some(host) => Ok(Self { text: text.to_owned(), host }),
            None => Err(Error::Malformed(format!("cannot parse URI {}", quoted(text)))),
        }
    }

    /// The domain that constraints apply to, or Go's message if the URI has none.
    pub(crate) fn domain(&self) -> Result<&str, String> {
        let unmatched = |what: &str| {
            format!(
                "URI with {what} ({}) cannot be matched against constraints",
                quoted(&self.text)
            )
        };
        let name = self.host.rsplit_once(':').map_or(&*self.host, |(name, _)| name);
        if self.host.is_empty() {
            Err(unmatched("empty host"))
        } else if name.starts_with('[') || name.parse::<Ipv4Addr>().is_ok() {
            Err(unmatched("IP"))
        } else if (self.host.contains(':') && name.contains([':', ']'])) || !is_domain(name) {
            Err(format!("cannot parse URI host {}", quoted(&self.host)))
        } else {
            Ok(name)
        }
    }
}

/// The host and port of a URI; `None` if any part of the URI is invalid.
fn host(uri: &str) -> Option<String> {
    let (uri, fragment) = uri.split_once('#').unwrap_or((uri, ""));
    if uri.starts_with(':') || uri.contains(|c: char| c.is_ascii_control()) {
        return None;
    }
    unescape(fragment, |_| true)?;
    let (scheme, rest) =
        uri.split_once(':').filter(|(prefix, _)| is_scheme(prefix)).unwrap_or(("", uri));
    let rest = rest.split_once('?').map_or(rest, |(rest, _)| rest);
    if !rest.starts_with('/') {
        if !scheme.is_empty() {
            // Such as `urn:a:b`, of which nothing more is read.
            return Some(String::new());
        }
        if rest.split('/').next()?.contains(':') {
            return None;
        }
    }
    let (authority, path) = match rest.strip_prefix("//") {
        Some(rest) => rest.split_at(rest.find('/').unwrap_or(rest.len())),
        None => ("", rest),
    };
    unescape(path, |_| true)?;
    let (user, host) = authority.rsplit_once('@').unwrap_or(("", authority));
    if !user
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"!$%&'()*+,-.:;=@_~".contains(&byte))
    {
        return None;
    }
    unescape(user, |_| true)?;
    unescape_host(scheme, host)
}

fn is_scheme(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphabetic())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte))
}

fn is_in_host(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"!\"$&'()*+,-.:;<=>[]_~".contains(&byte)
}

fn unescape_host(scheme: &str, host: &str) -> Option<String> {
    let is_port = |port: &str| port.bytes().all(|byte| byte.is_ascii_digit());
    if !host.bytes().all(|byte| is_in_host(byte) || byte == b'%')
        || host.rfind('[').is_some_and(|at| at > 0)
    {
        return None;
    }
    if let Some(rest) = host.strip_prefix('[') {
        let (inside, port) = rest.rsplit_once(']')?;
        let (address, zone) = inside
            .split_once("%25")
            .map_or((inside, None), |(address, zone)| (address, Some(zone)));
        let is_valid = address.parse::<Ipv6Addr>().is_ok()
            && zone != Some("")
            && (port.is_empty() || is_port(port.strip_prefix(':')?));
        if !is_valid {
            return None;
        }
        return unescape(host, |byte| is_in_host(byte) || byte == b'%');
    }
    // Databases have lists of hosts and ports in their URIs, so only HTTP is limited to one colon.
    let is_http = ["http", "https"].iter().any(|name| scheme.eq_ignore_ascii_case(name));
    let split = if is_http { host.split_once(':') } else { host.rsplit_once(':') };
    if split.is_some_and(|(_, port)| !is_port(port)) {
        return None;
    }
    unescape(host, |byte| byte == b'%')
}

/// Replaces each `%xx` with its character; `None` if one is malformed, or stands for a byte that is
/// not allowed.
fn unescape(text: &str, is_allowed: fn(u8) -> bool) -> Option<String> {
    let mut parts = text.split('%');
    let mut unescaped = parts.next()?.to_owned();
    for part in parts {
        let (digits, rest) = part.split_at_checked(2)?;
        if digits.starts_with('+') {
            return None;
        }
        let byte = u8::from_str_radix(digits, 16).ok();
        unescaped.push(char::from(byte.filter(|byte| is_allowed(*byte))?));
        unescaped.push_str(rest);
    }
    Some(unescaped)
}
