//! The syntax of addresses and host names.

use std::net::{IpAddr, Ipv6Addr, SocketAddr, ToSocketAddrs as _};

use crate::Error;

/// The longest name without its final dot, and the longest label (RFC 1035).
const NAME_BYTES_MAX: usize = 253;
const LABEL_BYTES_MAX: usize = 63;

/// Splits `host:port`, and removes the brackets around the host.
pub(crate) fn split(address: &str) -> Result<(&str, u16), Error> {
    let invalid = |reason| Error::Address(address.to_owned(), reason);
    let parts = if address.ends_with(']') { None } else { address.rsplit_once(':') };
    let (host, port) = parts.ok_or_else(|| invalid("missing port in address"))?;
    let port = port.parse().map_err(|_| invalid("invalid port"))?;
    Ok((host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(host), port))
}

/// Reads an IP address, which may have a zone: `fe80::1%eth0`. The port is 0.
pub(crate) fn parse_ip_literal(text: &str) -> Option<SocketAddr> {
    let Some((ip, _zone)) = text.split_once('%') else {
        return Some(SocketAddr::new(text.parse::<IpAddr>().ok()?.to_canonical(), 0));
    };
    ip.parse::<Ipv6Addr>().ok()?;
    // The C library knows the numbers of the interfaces. For an address, it queries no name server.
    format!("[{text}]:0").parse().ok().or_else(|| (text, 0).to_socket_addrs().ok()?.next())
}

/// Whether name servers are queried for this name: its labels are letters, digits, `_` and inner
/// `-`, and it is not only numbers.
pub(crate) fn is_domain_name(text: &str) -> bool {
    let name = without_trailing_dot(text);
    let is_label = |label: &str| {
        (1..=LABEL_BYTES_MAX).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    name.len() <= NAME_BYTES_MAX
        && name.split('.').all(is_label)
        && name.contains(|c: char| c != '.' && !c.is_ascii_digit())
}

/// Whether a name is below `localhost` or `invalid`. hickory's resolver answers for these by itself
/// (RFC 6761), while Go queries the name servers, and private ones do have such zones.
pub(crate) fn is_reserved(name: &str) -> bool {
    let last = without_trailing_dot(name).rsplit('.').next().unwrap_or_default();
    ["localhost", "invalid"].iter().any(|zone| last.eq_ignore_ascii_case(zone))
}

/// A name without its final dot.
pub(crate) fn without_trailing_dot(name: &str) -> &str {
    name.strip_suffix('.').unwrap_or(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_have_a_host_and_a_port() {
        for (text, host) in [("a:1", "a"), ("[::1]:1", "::1"), (":1", ""), ("[::1%2]:1", "::1%2")] {
            assert_eq!(split(text), Ok((host, 1)));
        }
        for (text, reason) in
            [("a", "missing port"), ("[::1]", "missing port"), ("a:65536", "invalid")]
        {
            let error = split(text).expect_err(text).to_string();
            assert!(error.starts_with(&format!("address {text}: {reason}")), "{error}");
        }
    }

    #[test]
    fn literals_keep_their_zone() {
        let read = |text| parse_ip_literal(text).map(|address| address.to_string());
        assert_eq!(read("::ffff:10.0.0.1").as_deref(), Some("10.0.0.1:0"));
        assert_eq!(read("fe80::1%7").as_deref(), Some("[fe80::1%7]:0"));
        for text in ["a.test", "a.test%1", "10.0.0.1%1", "10.0.0.256", ""] {
            assert_eq!(read(text), None, "{text}");
        }
    }

    #[test]
    fn domain_names_are_those_of_go() {
        let longest = vec!["a".repeat(63); 4].join(".");
        for name in ["a", "A.b.", "_a._tcp.b", "1-1", "1.a_b", &longest[2..]] {
            assert!(is_domain_name(name), "{name}");
        }
        for name in ["", ".", "a..b", "-a", "a-.b", "127.1", "a,b", "ü", "a\\.b", &longest[1..]] {
            assert!(!is_domain_name(name), "{name}");
        }
        assert!(!is_domain_name(&"a".repeat(64)));
    }
}
