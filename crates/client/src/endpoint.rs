//! Parses endpoints: the address to connect to, and whether to use TLS.

use dial::proxy::{Protocol, Proxies};

use crate::error::{Error, Result};

/// The address of an endpoint, which also determines the `:authority` of requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    /// `host:port`, which is also the authority.
    Tcp(String),
    /// The path of a Unix socket. The authority is the name of the file, or `localhost` if that
    /// name is not valid in an authority.
    Unix(String),
    /// An address that can't be connected to, and the reason. As in clientv3, this is an error only
    /// when the client tries to connect, since other endpoints may work.
    Invalid(String, &'static str),
}

/// What an endpoint says about TLS.
///
/// DIFF(etcd): each endpoint decides for itself. In clientv3 the first one decides for all.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scheme {
    /// `http://`: no TLS.
    Plain,
    /// `https://` and `unixs:`: TLS.
    Tls,
    /// No scheme, or `unix:`: TLS if the client has settings for it.
    Any,
}

impl Scheme {
    /// Reads the scheme at the beginning of an endpoint. As in Go, `http` and `https` may be in any
    /// letter case.
    pub(crate) fn of(endpoint: &str) -> Self {
        match endpoint.split_once("://") {
            Some((scheme, _)) if scheme.eq_ignore_ascii_case("http") => Self::Plain,
            Some((scheme, _)) if scheme.eq_ignore_ascii_case("https") => Self::Tls,
            _ if endpoint.starts_with("unixs:") => Self::Tls,
            _ => Self::Any,
        }
    }
}

impl Target {
    /// Parses `http://host:port`, `https://host:port`, `host:port`, `unix:path`, `unix://path` or
    /// `unix:///path`, or the last three with `unixs`.
    pub(crate) fn parse(endpoint: &str) -> Result<Self> {
        let path = ["unix:", "unixs:"].iter().find_map(|scheme| endpoint.strip_prefix(scheme));
        if let Some(path) = path {
            let path = path.strip_prefix("//").unwrap_or(path);
            if path.is_empty() {
                let reason = "no path to a socket".to_owned();
                return Err(Error::Endpoint { endpoint: endpoint.to_owned(), reason });
            }
            return Ok(Self::Unix(path.to_owned()));
        }
        let rest = match endpoint.split_once("://") {
            Some((_, rest)) if Scheme::of(endpoint) != Scheme::Any => rest,
            None => endpoint,
            _ => return Ok(Self::Invalid(endpoint.to_owned(), "too many colons in address")),
        };
        let address = rest.split('/').next().unwrap_or_default();
        Ok(match address.rsplit_once(':') {
            _ if address.is_empty() => Self::Invalid(String::new(), "missing address"),
            None => Self::Invalid(address.to_owned(), "missing port in address"),
            Some((_, port)) if port.parse::<u16>().is_err() => {
                Self::Invalid(address.to_owned(), "unknown port")
            }
            // Without a host, the address is on this machine.
            Some(("", port)) => Self::Tcp(format!("localhost:{port}")),
            // In a URL, the percent sign before the zone of an IPv6 address is escaped.
            Some(_) if endpoint.contains("://[") => Self::Tcp(address.replacen("%25", "%", 1)),
            Some(_) => Self::Tcp(address.to_owned()),
        })
    }

    /// The address as it is shown in errors.
    pub(crate) fn display_address(&self) -> String {
        match self {
            Self::Tcp(address) | Self::Invalid(address, _) => address.clone(),
            Self::Unix(path) => format!("unix {path}"),
        }
    }

    /// Names the proxy for this target in an error, if there is one.
    pub(crate) fn proxy_failure(&self) -> Option<String> {
        let Self::Tcp(address) = self else { return None };
        Proxies::system().describe(Protocol::Grpc, address)
    }

    /// The name that the server's certificate must be valid for: the authority up to its last
    /// colon.
    #[cfg(any(feature = "tls", test))]
    pub(crate) fn host(&self) -> &str {
        let authority = self.authority();
        authority.rsplit_once(':').map_or(authority, |(host, _)| host)
    }

    /// The `:authority` of requests.
    pub(crate) fn authority(&self) -> &str {
        match self {
            Self::Tcp(address) | Self::Invalid(address, _) => address,
            Self::Unix(path) => {
                let name = path.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
                let is_authority = !name.is_empty() && name.bytes().all(may_be_in_authority);
                if is_authority { name } else { "localhost" }
            }
        }
    }
}

/// Whether RFC 3986, section 3.2, allows this byte in an authority.
fn may_be_in_authority(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"-._~!$&'()*+,;=:@[]%".contains(&byte)
}

#[cfg(test)]
mod tests;
