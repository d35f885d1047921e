//! The type of all URLs in flags, configuration files, members and requests.
//!
//! URLs are parsed and written exactly as in Go's `net/url`, with etcd's checks, because all
//! members of a cluster store them, hash them into IDs and compare them as strings.

// Only the types of addresses are needed, not sockets.
use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::fmt;

use crate::InitialError;

/// A URL of a listener or of a member: `http` or `https` with a host and a port, or `unix` or
/// `unixs` with the path of a socket. URLs are ordered by their text.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Url {
    /// The whole URL, as Go's `URL.String` writes it.
    text: String,
    /// `host:port` or the path of a socket, without escapes.
    address: String,
}

/// The parts of a URL in which Go escapes different characters.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Component {
    Host,
    Zone,
    Path,
    User,
    Fragment,
}

impl Url {
    /// Reads one URL. Spaces around it are ignored.
    ///
    /// # Errors
    /// etcd's error message, with the URL in it.
    pub fn parse(text: &str) -> Result<Self, String> {
        let text = text.trim();
        let (url, fragment) = text.split_once('#').unwrap_or((text, ""));
        let invalid = |reason: String| format!("parse {url:?}: {reason}");
        if url.contains(|c: char| c.is_ascii_control()) {
            return Err(invalid("net/url: invalid control character in URL".to_owned()));
        }
        let (scheme, rest) = split_scheme(url).map_err(|reason| invalid(reason.to_owned()))?;
        let is_http = matches!(scheme.as_str(), "http" | "https");
        if !is_http && !matches!(scheme.as_str(), "unix" | "unixs") {
            return Err(format!("URL scheme must be http, https, unix, or unixs: {text}"));
        }
        let (rest, query) = rest.split_at(rest.find('?').unwrap_or(rest.len()));
        let hier_part = HierPart::parse(rest, is_http).map_err(invalid)?;
        if is_http {
            if split_host_port(&hier_part.host).is_none() {
                return Err(format!("URL address does not have the form \"host:port\": {text}"));
            }
            if !hier_part.path.is_empty() {
                return Err(format!("URL must not contain a path: {text}"));
            }
        }
        let fragment = match fragment {
            "" => String::new(),
            fragment => format!(
                "#{}",
                normalize(fragment, Component::Fragment)
                    .map_err(|reason| format!("parse {text:?}: {reason}"))?
            ),
        };
        Ok(Self {
            text: format!("{scheme}:{}{query}{fragment}", hier_part.text),
            address: hier_part.host + &hier_part.path,
        })
    }

    /// Reads a comma-separated list as etcd's flags do: sorted and without duplicates.
    ///
    /// # Errors
    /// As [`Url::parse`].
    pub fn parse_list(text: &str) -> Result<Vec<Self>, String> {
        let mut urls = text.split(',').map(Self::parse).collect::<Result<Vec<_>, _>>()?;
        urls.sort();
        urls.dedup();
        Ok(urls)
    }

    /// Reads the URLs of a member, and sorts them.
    ///
    /// # Errors
    /// As [`Url::parse`], and if the list is empty.
    pub fn parse_all<S: AsRef<str>>(texts: &[S]) -> Result<Vec<Self>, InitialError> {
        if texts.is_empty() {
            return Err(InitialError::NoUrls);
        }
        let urls = texts.iter().map(|text| Self::parse(text.as_ref())).collect::<Result<_, _>>();
        let mut urls: Vec<Self> = urls.map_err(InitialError::Url)?;
        urls.sort();
        Ok(urls)
    }

    /// `http`, `https`, `unix` or `unixs`.
    #[must_use]
    pub fn scheme(&self) -> &str {
        self.text.split(':').next().unwrap_or_default()
    }

    /// Whether connections to this URL use TLS.
    #[must_use]
    pub fn is_secure(&self) -> bool {
        matches!(self.scheme(), "https" | "unixs")
    }

    /// Whether this is the URL of a Unix socket.
    #[must_use]
    pub fn is_unix(&self) -> bool {
        matches!(self.scheme(), "unix" | "unixs")
    }

    /// `host:port`, or the path of a socket. The port may be empty, which means port 0.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The path of a Unix socket.
    #[must_use]
    pub fn socket_path(&self) -> Option<&str> {
        self.is_unix().then_some(self.address.as_str())
    }

    /// The host, without brackets, and the port. `None` for a Unix socket.
    #[must_use]
    pub fn host_port(&self) -> Option<(&str, &str)> {
        if self.is_unix() { None } else { split_host_port(&self.address) }
    }

    /// The URL as text: with its scheme in lower case, and escapes where they are needed.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// The same URL with another `host:port`.
    #[must_use]
    pub fn with_address(&self, address: &str) -> Self {
        if self.is_unix() {
            return self.clone();
        }
        let Some((scheme, rest)) = self.text.split_once("://") else {
            return self.clone();
        };
        let (authority, tail) = rest.split_at(rest.find(['?', '#']).unwrap_or(rest.len()));
        let user = authority.rfind('@').map_or("", |at| &authority[..=at]);
        let host = escape(address.as_bytes(), Component::Host);
        Self { text: format!("{scheme}://{user}{host}{tail}"), address: address.to_owned() }
    }

    /// Checks a URL to listen on. etcd binds to addresses and to `localhost`, never to a name that
    /// has to be looked up.
    ///
    /// # Errors
    /// etcd's error message.
    pub fn check_bindable(&self) -> Result<(), String> {
        let Some((host, _)) = self.host_port() else { return Ok(()) };
        if host == "localhost" || host.parse::<IpAddr>().is_ok() {
            Ok(())
        } else {
            Err(format!("expected IP in URL for binding ({self})"))
        }
    }

    /// Checks a URL to advertise, which must have a host for others to connect to.
    ///
    /// # Errors
    /// etcd's error message.
    pub fn check_host(&self) -> Result<(), String> {
        match self.host_port() {
            Some(("", _)) => Err(format!("unexpected empty host ({self})")),
            _ => Ok(()),
        }
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// Splits a URL into its scheme, in lower case, and the text after the colon.
fn split_scheme(url: &str) -> Result<(String, &str), &'static str> {
    let is_scheme = |text: &str| {
        text.starts_with(|c: char| c.is_ascii_alphabetic())
            && text.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '+' | '-' | '.'))
    };
    match url.split_once(':') {
        Some(("", _)) => Err("missing protocol scheme"),
        Some((scheme, rest)) if is_scheme(scheme) => Ok((scheme.to_ascii_lowercase(), rest)),
        Some((before, _)) if !before.contains(['/', '?']) => {
            Err("first path segment in URL cannot contain colon")
        }
        _ => Ok((String::new(), url)),
    }
}

/// The part of a URL between the scheme and the query, which RFC 3986 calls `hier-part`.
struct HierPart {
    text: String,
    /// With the port, without escapes.
    host: String,
    path: String,
}

impl HierPart {
    fn parse(rest: &str, is_http: bool) -> Result<Self, String> {
        let Some(after) = rest.strip_prefix("//") else {
            // This is `unix:a.sock` or `unix:/a.sock`. For the first one, Go's parser and therefore
            // etcd have no path.
            let (text, path) = if rest.starts_with('/') {
                (normalize(rest, Component::Path)?, decode(rest, Component::Path)?)
            } else {
                (rest.to_owned(), rest.to_owned())
            };
            return Ok(Self { text, host: String::new(), path });
        };
        let (authority, path) = after.split_at(after.find('/').unwrap_or(after.len()));
        let (user, host) = match authority.rsplit_once('@') {
            Some((user, host)) => (Some(user), host),
            None => (None, authority),
        };
        let host = parse_host(host, is_http)?;
        let user = user.map(normalize_user).transpose()?;
        let mut text = String::new();
        if user.is_some() || !host.is_empty() || !path.is_empty() {
            text.push_str("//");
        }
        if let Some(user) = user {
            text.push_str(&user);
            text.push('@');
        }
        text.push_str(&escape(host.as_bytes(), Component::Host));
        text.push_str(&normalize(path, Component::Path)?);
        Ok(Self { text, host, path: decode(path, Component::Path)? })
    }
}

/// Checks `host:port` and removes its escapes.
fn parse_host(host: &str, is_http: bool) -> Result<String, String> {
    let check_port = |port: &str| {
        let digits = port.strip_prefix(':');
        if port.is_empty() || digits.is_some_and(|d| d.bytes().all(|b| b.is_ascii_digit())) {
            Ok(())
        } else {
            Err(format!("invalid port {port:?} after host"))
        }
    };
    match host.rfind('[') {
        None => {
            // With http, the port begins after the first colon, so there can be only one. The name
            // of a socket may have more of them.
            let colon = if is_http { host.find(':') } else { host.rfind(':') };
            check_port(colon.map_or("", |at| &host[at..]))?;
            decode(host, Component::Host)
        }
        Some(0) => {
            let end = host.rfind(']').ok_or("missing ']' in host")?;
            let literal = &host[1..end];
            let port = &host[end + 1..];
            check_port(port)?;
            let literal = match literal.find("%25") {
                Some(zone) => {
                    decode(&literal[..zone], Component::Host)?
                        + &decode(&literal[zone..], Component::Zone)?
                }
                None => decode(literal, Component::Host)?,
            };
            check_ip_literal(&literal)?;
            Ok(format!("[{literal}]{port}"))
        }
        Some(_) => Err("invalid IP-literal".to_owned()),
    }
}

/// Checks the text in brackets, which must be an IPv6 address.
fn check_ip_literal(text: &str) -> Result<(), String> {
    let (address, zone) = match text.split_once('%') {
        Some((address, zone)) => (address, Some(zone)),
        None => (text, None),
    };
    if text.parse::<Ipv4Addr>().is_ok() {
        Err("invalid IP-literal".to_owned())
    } else if address.parse::<Ipv6Addr>().is_err() {
        Err(format!("invalid host: ParseAddr({text:?}): unable to parse IP"))
    } else if zone == Some("") {
        Err(format!("invalid host: ParseAddr({text:?}): zone must be a non-empty string"))
    } else {
        Ok(())
    }
}

/// Splits `host:port` like Go's `net.SplitHostPort`.
fn split_host_port(address: &str) -> Option<(&str, &str)> {
    let (host, port) = address.rsplit_once(':')?;
    match host.strip_prefix('[') {
        Some(literal) => Some((literal.strip_suffix(']')?, port)),
        None if host.contains([':', '[', ']']) => None,
        None => Some((host, port)),
    }
}

/// Writes a user with an optional password, with the same escapes as Go.
fn normalize_user(user: &str) -> Result<String, String> {
    let is_valid = |c: char| c.is_ascii_alphanumeric() || "-._:~!$&'()*+,;=%@".contains(c);
    if !user.chars().all(is_valid) {
        return Err("net/url: invalid userinfo".to_owned());
    }
    let normalize_part =
        |text| Ok::<_, String>(escape(&decode_bytes(text, Component::User)?, Component::User));
    match user.split_once(':') {
        Some((name, password)) => {
            Ok(format!("{}:{}", normalize_part(name)?, normalize_part(password)?))
        }
        None => normalize_part(user),
    }
}

/// Returns a path or a fragment as it was written, or escapes it again if some escapes are missing.
fn normalize(text: &str, component: Component) -> Result<String, String> {
    let decoded = decode_bytes(text, component)?;
    let is_valid = |byte: u8| b"!$&'()*+,;=:@[]%".contains(&byte) || !must_escape(byte, component);
    if text.bytes().all(is_valid) { Ok(text.to_owned()) } else { Ok(escape(&decoded, component)) }
}

/// Whether a byte must be escaped in this part of a URL.
fn must_escape(byte: u8, component: Component) -> bool {
    let unescaped: &[u8] = match component {
        Component::Host | Component::Zone => b"!$&'()*+,;=:[]<>\"",
        Component::Path => b"$&+,/:;=@",
        Component::User => b"$&+,;=",
        Component::Fragment => b"$&+,/:;=?@!()*",
    };
    !byte.is_ascii_alphanumeric() && !b"-_.~".contains(&byte) && !unescaped.contains(&byte)
}

fn escape(bytes: &[u8], component: Component) -> String {
    let mut text = String::with_capacity(bytes.len());
    for &byte in bytes {
        if must_escape(byte, component) {
            text.push_str(&format!("%{byte:02X}"));
        } else {
            text.push(char::from(byte));
        }
    }
    text
}

/// Decodes the percent escapes in a string.
fn decode(text: &str, component: Component) -> Result<String, String> {
    String::from_utf8(decode_bytes(text, component)?).map_err(|_| format!("{text:?} is not UTF-8"))
}

fn decode_bytes(text: &str, component: Component) -> Result<Vec<u8>, String> {
    let mut decoded = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let [byte, tail @ ..] = rest {
        rest = tail;
        if *byte != b'%' {
            if matches!(component, Component::Host | Component::Zone)
                && byte.is_ascii()
                && must_escape(*byte, component)
            {
                return Err(format!(
                    "invalid character {:?} in host name",
                    char::from(*byte).to_string()
                ));
            }
            decoded.push(*byte);
            continue;
        }
        let escape = tail.get(..2).unwrap_or(tail);
        let invalid =
            || format!("invalid URL escape {:?}", format!("%{}", String::from_utf8_lossy(escape)));
        let digit = |at: usize| escape.get(at).and_then(|d| char::from(*d).to_digit(16));
        let (Some(high), Some(low)) = (digit(0), digit(1)) else { return Err(invalid()) };
        let value = (high * 16 + low) as u8;
        // A host may only escape bytes that are not ASCII, a zone only spaces and bytes that need
        // no escape in a host. `%25` is allowed everywhere.
        let is_allowed = match component {
            _ if value == b'%' => true,
            Component::Host => !value.is_ascii(),
            Component::Zone => value == b' ' || !must_escape(value, Component::Host),
            _ => true,
        };
        if !is_allowed {
            return Err(invalid());
        }
        decoded.push(value);
        rest = &tail[2..];
    }
    Ok(decoded)
}
