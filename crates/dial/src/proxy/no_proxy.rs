//! The destinations that have no proxy, by the rules of Go's package `httpproxy`.

use std::net::IpAddr;

/// The entries of `NO_PROXY`. One that makes no sense matches nothing.
#[derive(Debug)]
pub(super) struct NoProxy(Vec<Entry>);

#[derive(Debug)]
struct Entry {
    hosts: Hosts,
    /// Empty for all ports.
    port: String,
}

#[derive(Debug)]
enum Hosts {
    All,
    /// An address and the length of its prefix.
    Network(IpAddr, u32),
    /// A name with its subdomains, or with a leading dot only the subdomains.
    Domain(String),
}

impl NoProxy {
    pub(super) fn parse(list: &str) -> Self {
        Self(list.to_lowercase().split(',').filter_map(|text| Entry::parse(text.trim())).collect())
    }

    /// Whether `host:port` is reached without a proxy. A name is not resolved for this.
    pub(super) fn excludes(&self, address: &str) -> bool {
        // An address that is not valid must not get into a request to the proxy.
        let is_printable = address.bytes().all(|byte| byte.is_ascii_graphic());
        let Some((host, port)) = split_port(address).filter(|_| is_printable) else { return true };
        let without_zone = host.split_once('%').map_or(host, |(ip, _)| ip);
        let ip = without_zone.parse::<IpAddr>().ok().map(|ip| ip.to_canonical());
        if host == "localhost" || ip.is_some_and(|ip| ip.is_loopback()) {
            return true;
        }
        let name = host.to_ascii_lowercase();
        self.0.iter().any(|entry| {
            (entry.port.is_empty() || entry.port == port) && entry.hosts.contains(&name, ip)
        })
    }
}

impl Entry {
    fn parse(text: &str) -> Option<Self> {
        if text == "*" {
            return Some(Self { hosts: Hosts::All, port: String::new() });
        }
        if let Some((ip, length)) = text.split_once('/') {
            let hosts = Hosts::network(ip.parse().ok()?, Some(length.parse().ok()?))?;
            return Some(Self { hosts, port: String::new() });
        }
        let (host, port) = split_port(text).unwrap_or((text, ""));
        let hosts = match host.parse() {
            Ok(ip) => Hosts::network(ip, None)?,
            Err(_) if host.is_empty() => return None,
            Err(_) if host.starts_with("*.") => Hosts::Domain(host[1..].to_owned()),
            Err(_) => Hosts::Domain(host.to_owned()),
        };
        Some(Self { hosts, port: port.to_owned() })
    }
}

impl Hosts {
    /// An IPv4-mapped network becomes the IPv4 network.
    fn network(ip: IpAddr, length: Option<u32>) -> Option<Self> {
        let width = |ip: IpAddr| if ip.is_ipv4() { 32_u32 } else { 128 };
        let host_bits = length.map_or(Some(0), |length| width(ip).checked_sub(length))?;
        let ip = if host_bits <= 32 { ip.to_canonical() } else { ip };
        Some(Self::Network(ip, width(ip) - host_bits))
    }

    fn contains(&self, name: &str, ip: Option<IpAddr>) -> bool {
        match (self, ip) {
            (Self::All, _) => true,
            (Self::Network(IpAddr::V4(network), length), Some(IpAddr::V4(ip))) => {
                (network.to_bits() ^ ip.to_bits()).leading_zeros() >= *length
            }
            (Self::Network(IpAddr::V6(network), length), Some(IpAddr::V6(ip))) => {
                (network.to_bits() ^ ip.to_bits()).leading_zeros() >= *length
            }
            (Self::Domain(domain), None) => name.strip_suffix(domain).is_some_and(|labels| {
                domain.starts_with('.') || labels.is_empty() || labels.ends_with('.')
            }),
            _ => false,
        }
    }
}

/// Splits `host:port` or `[host]:port`. An IPv6 address without brackets has no port.
fn split_port(text: &str) -> Option<(&str, &str)> {
    match text.strip_prefix('[') {
        Some(rest) => rest.split_once("]:"),
        None => text.split_once(':').filter(|(_, port)| !port.contains(':')),
    }
}
