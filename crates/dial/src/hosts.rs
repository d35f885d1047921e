//! The hosts file. hickory's reader would drop addresses with a zone, and change the case of names.

use std::net::{IpAddr, SocketAddr};
use std::str::SplitAsciiWhitespace;

use crate::address::{parse_ip_literal, without_trailing_dot};

/// The address and the names of each line.
fn entries(text: &str) -> impl Iterator<Item = (&str, SplitAsciiWhitespace<'_>)> {
    text.lines().filter_map(|line| {
        let mut fields = line.split('#').next()?.split_ascii_whitespace();
        Some((fields.next()?, fields))
    })
}

/// The addresses of a host, in the order of the file.
pub(crate) fn addresses(text: &str, host: &str) -> Vec<SocketAddr> {
    let is_host =
        |name| without_trailing_dot(name).eq_ignore_ascii_case(without_trailing_dot(host));
    let lines = entries(text).filter(|(_, names)| names.clone().any(is_host));
    lines.filter_map(|(address, _)| parse_ip_literal(address)).collect()
}

/// The names of an address.
pub(crate) fn names(text: &str, ip: IpAddr) -> Vec<String> {
    let lines = entries(text)
        .filter(|(address, _)| parse_ip_literal(address).is_some_and(|addr| addr.ip() == ip));
    lines.flat_map(|(_, names)| names).map(|name| without_trailing_dot(name).to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_valid_lines_count() {
        let text =
            "::ffff:10.0.0.1\ta B.test. # c\r\nx a\n10.0.0.2\n#10.0.0.3 a\nfe80::1%2 A\n10.0.0.1 d";
        let found = |host| format!("{:?}", addresses(text, host));
        assert_eq!(found("a"), "[10.0.0.1:0, [fe80::1%2]:0]");
        assert_eq!(found("b.test"), "[10.0.0.1:0]");
        assert_eq!(found("d."), "[10.0.0.1:0]");
        assert_eq!(found("c"), "[]");
        assert_eq!(names(text, [10, 0, 0, 1].into()), ["a", "B.test", "d"]);
        assert!(names(text, [10, 0, 0, 3].into()).is_empty());
    }
}
