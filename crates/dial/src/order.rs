//! Sorts the addresses of a host by the rules of RFC 6724, section 6, as far as Go applies them.

use std::cmp::Reverse;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

/// The scopes of RFC 4291. A smaller number is nearer.
const LINK_LOCAL_SCOPE: u8 = 2;
const SITE_LOCAL_SCOPE: u8 = 5;
const GLOBAL_SCOPE: u8 = 14;

/// Puts the addresses first that this machine can reach best. Equally good ones keep their order.
pub(crate) fn sort(addresses: &mut [SocketAddr]) {
    sort_with(addresses, source_for);
}

fn sort_with(addresses: &mut [SocketAddr], source_for: impl Fn(SocketAddr) -> Option<IpAddr>) {
    if addresses.len() > 1 {
        addresses.sort_by_cached_key(|&destination| {
            Reverse(source_for(destination).map(|source| rank(source, destination.ip())))
        });
    }
}

/// The address from which the system would send to `destination`, if it has a route. No packet is
/// sent.
fn source_for(mut destination: SocketAddr) -> Option<IpAddr> {
    let any: IpAddr = if destination.is_ipv4() {
        Ipv4Addr::UNSPECIFIED.into()
    } else {
        Ipv6Addr::UNSPECIFIED.into()
    };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    // Some systems refuse port 0.
    destination.set_port(1);
    socket.connect(destination).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

/// Rules 2, 5, 6, 8 and 9, in this order. Greater is better.
fn rank(source: IpAddr, destination: IpAddr) -> impl Ord {
    let source_label = policy(source).label;
    let Policy { precedence, label } = policy(destination);
    // Among IPv4 addresses, rule 9 would defeat round-robin DNS.
    let common_bits = match (source, destination) {
        (IpAddr::V6(source), IpAddr::V6(destination)) => {
            (source.to_bits() ^ destination.to_bits()).leading_zeros().min(64)
        }
        _ => 0,
    };
    (
        scope(source) == scope(destination),
        source_label == label,
        precedence,
        Reverse(scope(destination)),
        common_bits,
    )
}

/// A row of the policy table.
struct Policy {
    precedence: u8,
    label: u8,
}

/// Looks an address up in the default policy table (section 2.1).
fn policy(ip: IpAddr) -> Policy {
    let IpAddr::V6(ip) = ip else { return Policy { precedence: 35, label: 4 } };
    match ip.segments() {
        [0, 0, 0, 0, 0, 0, 0, 1] => Policy { precedence: 50, label: 0 },
        [0, 0, 0, 0, 0, 0, ..] => Policy { precedence: 1, label: 3 },
        [0x2001, 0, ..] => Policy { precedence: 5, label: 5 },
        [0x2002, ..] => Policy { precedence: 30, label: 2 },
        [0x3ffe, ..] => Policy { precedence: 1, label: 12 },
        [0xfc00..=0xfdff, ..] => Policy { precedence: 3, label: 13 },
        [0xfec0..=0xfeff, ..] => Policy { precedence: 1, label: 11 },
        _ => Policy { precedence: 40, label: 1 },
    }
}

fn scope(ip: IpAddr) -> u8 {
    match ip {
        IpAddr::V4(ip) if ip.is_loopback() || ip.is_link_local() => LINK_LOCAL_SCOPE,
        IpAddr::V6(ip) if ip.is_loopback() || ip.is_unicast_link_local() => LINK_LOCAL_SCOPE,
        IpAddr::V6(ip) if (0xfec0..=0xfeff).contains(&ip.segments()[0]) => SITE_LOCAL_SCOPE,
        _ => GLOBAL_SCOPE,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::address::parse_ip_literal;

    #[test]
    fn each_rule_decides_where_the_earlier_ones_do_not() {
        // The better and the worse destination, each with its source.
        for (rule, pairs) in [
            ("route", [("192.0.2.1", "192.0.2.9"), ("2001:db8::1", "none")]),
            ("scope", [("192.0.2.1", "192.0.2.9"), ("2001:db8::1", "fe80::9")]),
            ("label", [("192.0.2.1", "192.0.2.9"), ("2001:db8::1", "fd00::9")]),
            ("precedence", [("2001:db8::1", "2001:db8::9"), ("192.0.2.1", "192.0.2.9")]),
            ("precedence", [("192.0.2.1", "192.0.2.9"), ("fd00::1", "fd00::9")]),
            ("precedence", [("::1", "::1"), ("127.0.0.1", "127.0.0.1")]),
            ("nearness", [("127.0.0.1", "127.0.0.1"), ("192.0.2.1", "192.0.2.9")]),
            ("prefix", [("2001:db8:1::1", "2001:db8:1::9"), ("2001:db8:2::1", "2001:db8:1::9")]),
        ] {
            let expected =
                pairs.map(|(destination, _)| parse_ip_literal(destination).expect("an address"));
            let source =
                |destination| pairs[usize::from(destination == expected[1])].1.parse().ok();
            for mut addresses in [expected, [expected[1], expected[0]]] {
                sort_with(&mut addresses, source);
                assert_eq!(addresses, expected, "{rule}");
            }
        }
    }

    #[test]
    fn ipv4_addresses_keep_the_order_of_the_server() {
        let original =
            ["198.51.100.1", "192.0.2.1"].map(|text| parse_ip_literal(text).expect("an address"));
        let mut addresses = original;
        sort_with(&mut addresses, |_| Some([192, 0, 2, 9].into()));
        assert_eq!(addresses, original);
    }
}
