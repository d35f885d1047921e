//! The URL of a proxy.

use std::fmt;
use std::net::Ipv6Addr;

use super::Protocol;
use crate::address::{is_domain_name, parse_ip_literal};

/// What a proxy speaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scheme {
    Http,
    Https,
    /// As in Go, the proxy resolves names with both `socks5` and `socks5h`.
    Socks5,
}

#[derive(Debug)]
pub(super) struct ProxyUrl {
    scheme: Scheme,
    /// An IPv6 address keeps its brackets.
    host: String,
    port: Option<u16>,
    pub(super) credentials: Option<Credentials>,
}

pub(super) struct Credentials {
    pub(super) user: Vec<u8>,
    pub(super) password: Vec<u8>,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").finish_non_exhaustive()
    }
}

impl Credentials {
    /// The value of `Proxy-Authorization`.
    pub(super) fn basic(&self) -> String {
        let mut value = "Basic ".to_owned();
        gotext::base64::encode(&[&self.user[..], &self.password].join(&b':'), &mut value);
        value
    }
}

impl ProxyUrl {
    /// Reads `[SCHEME://][USER[:PASSWORD]@]HOST[:PORT][/PATH]`.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (scheme, rest) = text
            .split_once("://")
            .filter(|(scheme, _)| scheme.bytes().all(|byte| byte.is_ascii_alphanumeric()))
            .unwrap_or(("http", text));
        let scheme = match &*scheme.to_ascii_lowercase() {
            "https" => Scheme::Https,
            "socks5" | "socks5h" => Scheme::Socks5,
            _ => Scheme::Http,
        };
        let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        // A password has one of these characters. Its beginning must not be taken for the address,
        // which is logged.
        if path.contains('@') {
            return None;
        }
        let (credentials, address) = match authority.rsplit_once('@') {
            Some((user_info, address)) => {
                let (user, password) = user_info.split_once(':').unwrap_or((user_info, ""));
                let user = percent_decode(user)?;
                (Some(Credentials { user, password: percent_decode(password)? }), address)
            }
            None => (None, authority),
        };
        let (host, port) = match address.rsplit_once(':').filter(|_| !address.ends_with(']')) {
            Some((host, "")) => (host, None),
            Some((host, port)) => (host, Some(port.parse().ok()?)),
            None => (address, None),
        };
        let host = host.replacen("%25", "%", 1);
        let is_valid = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
            Some(ip) => ip.split('%').next()?.parse::<Ipv6Addr>().is_ok(),
            None if host.is_empty() => port.is_some(),
            None => is_domain_name(&host) || parse_ip_literal(&host).is_some(),
        };
        is_valid.then_some(Self { scheme, host, port, credentials })
    }

    pub(super) fn scheme(&self, protocol: Protocol) -> Scheme {
        if protocol == Protocol::Grpc { Scheme::Http } else { self.scheme }
    }

    /// `host:port`. The default port of grpc-go does not depend on the scheme.
    pub(super) fn address(&self, protocol: Protocol) -> String {
        let default_port = match (protocol, self.scheme) {
            (Protocol::Grpc, _) | (_, Scheme::Https) => 443,
            (_, Scheme::Http) => 80,
            (_, Scheme::Socks5) => 1080,
        };
        format!("{}:{}", self.host, self.port.unwrap_or(default_port))
    }
}

fn percent_decode(text: &str) -> Option<Vec<u8>> {
    let mut decoded = Vec::new();
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        let mut digit = || char::from(bytes.next()?).to_digit(16);
        decoded.push(match byte {
            b'%' => u8::try_from(digit()? * 16 + digit()?).ok()?,
            _ => byte,
        });
    }
    Some(decoded)
}
