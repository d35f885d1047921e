//! Resolves names through the hosts file, DNS and the C library, in the order that the system
//! configures.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs as _};
use std::path::PathBuf;
use std::time::Duration;

use hickory_resolver::proto::rr::RData;
use tokio::sync::Semaphore;

use crate::address::{is_domain_name, is_reserved, without_trailing_dot};
use crate::background::SingleFlight;
use crate::settings::{DNS_PORT, Settings};
use crate::sources::{self, Libc, Source};
use crate::{Error, Reason, dns, hosts, order};

static ADDRESS_LOOKUPS: SingleFlight<HostQuery, Result<Vec<SocketAddr>, Error>> =
    SingleFlight::new();
static PTR_LOOKUPS: SingleFlight<(IpAddr, Settings), Result<Vec<RData>, Error>> =
    SingleFlight::new();
/// Limits the threads that wait for the C library, whose calls can't be cancelled.
static GETADDRINFO_PERMITS: Semaphore = Semaphore::const_new(16);

/// The system's resolver configuration. Its files are read for each lookup, so changes take effect
/// immediately.
#[derive(Clone, Debug)]
pub(crate) struct Resolver {
    /// The directory of `hosts`, `nsswitch.conf` and `resolv.conf`.
    etc_dir: Option<PathBuf>,
    dns_port: u16,
    libc: Libc,
    getaddrinfo: fn(&str) -> io::Result<Vec<SocketAddr>>,
}

/// An address query, with all the inputs that its result depends on.
#[derive(Clone, Debug)]
struct HostQuery {
    host: String,
    sources: Vec<Source>,
    settings: Settings,
    resolver: Resolver,
}

impl PartialEq for HostQuery {
    fn eq(&self, other: &Self) -> bool {
        self.host == other.host && self.sources == other.sources && self.settings == other.settings
    }
}

impl Resolver {
    pub(crate) fn system() -> Self {
        Self {
            etc_dir: cfg!(unix).then(|| "/etc".into()),
            dns_port: DNS_PORT,
            libc: Libc::linked(),
            getaddrinfo: |host| Ok((host, 0).to_socket_addrs()?.collect()),
        }
    }

    /// The addresses of a host name, with port 0.
    pub(crate) async fn addresses(
        self,
        host: &str,
        time_limit: Duration,
    ) -> Result<Vec<SocketAddr>, Error> {
        if without_trailing_dot(host).eq_ignore_ascii_case("localhost") {
            // DIFF(etcd): the default URLs work without a hosts file, and no name server is queried
            // (RFC 6761).
            let loopback = [IpAddr::from(Ipv4Addr::LOCALHOST), Ipv6Addr::LOCALHOST.into()];
            return Ok(self.lookup_hosts_file(host).unwrap_or_else(|| sorted(loopback)));
        }
        let mut sources = self.sources();
        if let Some(Source::Hosts) = sources.first() {
            if let Some(addresses) = self.lookup_hosts_file(host) {
                return Ok(addresses);
            }
            sources.remove(0);
        }
        // Every C library reads addresses such as `127.1`, and queries the name servers for
        // reserved names.
        if !is_domain_name(host) || is_reserved(host) {
            sources.retain(|source| *source != Source::Library);
            sources.insert(0, Source::Library);
        }
        let settings = self.settings();
        let query = HostQuery { host: host.to_owned(), sources, settings, resolver: self };
        let result = ADDRESS_LOOKUPS.lookup_shared(query, time_limit, HostQuery::resolve).await;
        result.map_err(|reason| Error::lookup(host, reason))?
    }

    /// The names of an address. As in Go, names from DNS that are not host names are left out.
    pub(crate) async fn names(
        self,
        ip: IpAddr,
        time_limit: Duration,
    ) -> Result<Vec<String>, Error> {
        let mut last_server = None;
        let mut last_reason = Reason::NotFound;
        for source in self.sources() {
            let names = match source {
                Source::Hosts => hosts::names(&self.read("hosts"), ip),
                Source::Dns => self.lookup_ptr(ip, time_limit).await.unwrap_or_else(|error| {
                    if let Error::Lookup { server, reason, .. } = error {
                        last_server = server;
                        last_reason = reason;
                    }
                    Vec::new()
                }),
                Source::Library => continue,
            };
            if !names.is_empty() {
                return Ok(names);
            }
        }
        Err(Error::Lookup { name: ip.to_string(), server: last_server, reason: last_reason })
    }

    async fn lookup_ptr(&self, ip: IpAddr, time_limit: Duration) -> Result<Vec<String>, Error> {
        let look_up = |(ip, settings)| async move { dns::ptr_records(ip, &settings).await };
        let records = PTR_LOOKUPS.lookup_shared((ip, self.settings()), time_limit, look_up).await;
        let records = records.map_err(|reason| Error::lookup(&ip.to_string(), reason))??;
        let names = records.iter().filter_map(|record| match record {
            RData::PTR(name) => Some(without_trailing_dot(&name.0.to_ascii()).to_owned()),
            _ => None,
        });
        Ok(names.filter(|name| is_domain_name(name)).collect())
    }

    pub(crate) fn settings(&self) -> Settings {
        #[cfg(windows)]
        if let Some(settings) = Settings::of_windows() {
            return settings;
        }
        Settings::parse(&self.read("resolv.conf"), self.dns_port)
    }

    fn sources(&self) -> Vec<Source> {
        sources::in_order(&self.read("nsswitch.conf"), self.libc)
    }

    fn lookup_hosts_file(&self, host: &str) -> Option<Vec<SocketAddr>> {
        let mut addresses = hosts::addresses(&self.read("hosts"), host);
        order::sort(&mut addresses);
        if addresses.is_empty() { None } else { Some(addresses) }
    }

    /// The addresses that the C library finds, in its order.
    async fn lookup_libc(&self, host: &str) -> Option<Vec<SocketAddr>> {
        let getaddrinfo = self.getaddrinfo;
        let host = host.to_owned();
        let permit = GETADDRINFO_PERMITS.acquire().await;
        let addresses = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            getaddrinfo(&host)
        });
        addresses.await.ok()?.ok().filter(|addresses| !addresses.is_empty())
    }

    /// The text of a file. As in Go, one that can't be read counts as empty.
    fn read(&self, file: &str) -> String {
        let bytes = self.etc_dir.as_ref().and_then(|etc| std::fs::read(etc.join(file)).ok());
        String::from_utf8_lossy(&bytes.unwrap_or_default()).into_owned()
    }
}

impl HostQuery {
    /// Returns the result of the first source that resolves the host. If all fail, the DNS error is
    /// the most informative.
    async fn resolve(self) -> Result<Vec<SocketAddr>, Error> {
        let Self { host, sources, settings, resolver } = self;
        let mut error = Error::lookup(&host, Reason::NotFound);
        for source in sources {
            let addresses = match source {
                Source::Hosts => resolver.lookup_hosts_file(&host),
                Source::Library => resolver.lookup_libc(&host).await,
                Source::Dns => match dns::addresses(&host, &settings).await {
                    Ok(addresses) => {
                        Some(sorted(addresses)).filter(|addresses| !addresses.is_empty())
                    }
                    Err(failure) => {
                        error = failure;
                        None
                    }
                },
            };
            if let Some(addresses) = addresses {
                return Ok(addresses);
            }
        }
        Err(error)
    }
}

fn sorted(ips: impl IntoIterator<Item = IpAddr>) -> Vec<SocketAddr> {
    let mut addresses: Vec<_> =
        ips.into_iter().map(|ip| SocketAddr::new(ip.to_canonical(), 0)).collect();
    order::sort(&mut addresses);
    addresses
}

#[cfg(test)]
mod tests;
