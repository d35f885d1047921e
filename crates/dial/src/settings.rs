//! The DNS resolver configuration.

use std::net::SocketAddr;
use std::time::Duration;

use crate::Error;
use crate::address::{is_domain_name, is_reserved, parse_ip_literal};

pub(crate) const DNS_PORT: u16 = 53;
/// The limits of resolv.conf(5).
const SERVERS_MAX: usize = 3;
const NDOTS_MAX: u32 = 15;
const TIMEOUT_SECONDS_MAX: u32 = 30;
const ATTEMPTS_MAX: u32 = 5;

/// What `resolv.conf` says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Settings {
    pub(crate) servers: Vec<SocketAddr>,
    pub(crate) search: Vec<String>,
    /// A name with this many dots is tried as it is before it is tried in the search domains.
    pub(crate) ndots: usize,
    /// The timeout of one query to one server.
    pub(crate) timeout: Duration,
    /// How often each server is queried; at least once.
    pub(crate) attempts: usize,
    pub(crate) rotates: bool,
    pub(crate) is_tcp_only: bool,
    /// Whether the AAAA query waits for the response to the A query.
    pub(crate) is_sequential: bool,
}

impl Settings {
    /// Reads the text of a `resolv.conf`, and skips invalid lines. Without servers, this machine is
    /// queried. Without search domains, the domain of this machine's name is searched.
    pub(crate) fn parse(text: &str, port: u16) -> Self {
        let (conf, _) = resolv_conf::Config::parse_with_errors(text.as_bytes());
        let servers = conf.get_nameservers_or_local().into_iter();
        let mut servers: Vec<_> =
            servers.filter_map(|ip| parse_ip_literal(&ip.to_string())).take(SERVERS_MAX).collect();
        servers.iter_mut().for_each(|server| server.set_port(port));
        let mut search: Vec<_> = conf.get_last_search_or_domain().cloned().collect();
        if search.is_empty() {
            search.extend(conf.get_system_domain());
        }
        // Within `localhost`, hickory would find every name at the loopback address.
        search.retain(|domain| is_domain_name(domain) && !is_reserved(domain));
        Self {
            servers,
            search,
            ndots: conf.ndots.min(NDOTS_MAX) as usize,
            timeout: Duration::from_secs(conf.timeout.clamp(1, TIMEOUT_SECONDS_MAX).into()),
            attempts: conf.attempts.clamp(1, ATTEMPTS_MAX) as usize,
            rotates: conf.rotate,
            is_tcp_only: conf.use_vc,
            is_sequential: conf.single_request || conf.single_request_reopen,
        }
    }

    /// Only these servers, as `ip` or `ip:port` with commas between them, and no search domains.
    pub(crate) fn from_server_list(list: &str) -> Result<Self, Error> {
        let parse = |text: &str| {
            let without_port = text.parse().map(|ip| SocketAddr::new(ip, DNS_PORT));
            without_port.or_else(|_| text.parse()).map_err(|_| Error::Server(text.to_owned()))
        };
        let servers = list.split(',').map(str::trim).map(parse).collect::<Result<_, _>>()?;
        Ok(Self { servers, search: Vec::new(), ..Self::parse("", DNS_PORT) })
    }

    /// The servers of the network adapters, and the search domains of the registry.
    #[cfg(windows)]
    pub(crate) fn of_windows() -> Option<Self> {
        let (config, _) = hickory_resolver::system_conf::read_system_conf().ok()?;
        let servers = config.name_servers.iter().map(|server| SocketAddr::new(server.ip, DNS_PORT));
        let search = config.search.iter().chain(&config.domain).map(|name| name.to_ascii());
        let search = search.filter(|domain| is_domain_name(domain)).collect();
        Some(Self { servers: servers.collect(), search, ..Self::parse("", DNS_PORT) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_lines_are_skipped_and_numbers_are_limited() {
        let text = "nameserver x\nnameserver 192.0.2.1\nnonsense\nnameserver fe80::1%2\nnameserver ::1\n\
                    nameserver 192.0.2.4\ndomain old.test\nsearch . a.test -- localhost b.test.\n\
                    options what ndots:99 timeout:0 attempts:4000000000 rotate use-vc single-request\n";
        let expected = Settings {
            servers: ["192.0.2.1:53", "[fe80::1%2]:53", "[::1]:53"]
                .map(|text| text.parse().expect("an address"))
                .into(),
            search: vec!["a.test".to_owned(), "b.test.".to_owned()],
            ndots: 15,
            timeout: Duration::from_secs(1),
            attempts: 5,
            rotates: true,
            is_tcp_only: true,
            is_sequential: true,
        };
        assert_eq!(Settings::parse(text, DNS_PORT), expected);
    }

    #[test]
    fn a_list_of_servers_has_only_addresses() {
        let servers = Settings::from_server_list("::1, 127.0.0.1:8600").expect("valid").servers;
        assert_eq!(format!("{servers:?}"), "[[::1]:53, 127.0.0.1:8600]");
        assert_eq!(Settings::from_server_list("::1, x"), Err(Error::Server("x".to_owned())));
    }
}
