//! Queries the name servers with hickory's resolver, which tries the search domains, the servers
//! and both families.
//!
//! Each lookup has a resolver of its own. So it follows the current settings, and, as in Go, caches
//! nothing.

mod server;
mod socket;
mod trim;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use hickory_resolver::config::{
    LookupIpStrategy, NameServerConfig, ResolveHosts, ResolverConfig, ResolverOpts,
    ServerOrderingStrategy,
};
use hickory_resolver::net::xfer::FirstAnswer as _;
use hickory_resolver::net::{DnsHandle as _, NetError, RetryDnsHandle};
use hickory_resolver::proto::op::{DnsRequestOptions, Query};
use hickory_resolver::proto::rr::{Name, RData, RecordType};
use hickory_resolver::{NameServerPool, PoolContext, Resolver, TlsConfig};
use tokio::sync::Semaphore;

use crate::address::{is_domain_name, is_reserved};
use crate::settings::Settings;
use crate::{Error, Reason};
use server::Servers;

/// Limits the lookups that query servers at the same time. Each has up to two sockets.
static PERMITS: Semaphore = Semaphore::const_new(16);
/// hickory's overall timeout must not expire before the last server has had its full timeout.
const POOL_TIMEOUT: Duration = Duration::from_secs(3600);

/// The addresses of a host, in the order of the responses.
pub(crate) async fn addresses(host: &str, settings: &Settings) -> Result<Vec<IpAddr>, Error> {
    look_up(host, settings, async |name, servers| {
        Ok(resolver(settings, servers)?.lookup_ip(name).await?.iter().collect())
    })
    .await
}

/// The SRV records of a name.
pub(crate) async fn srv_records(text: &str, settings: &Settings) -> Result<Vec<RData>, Error> {
    look_up(text, settings, async |name, servers| {
        if is_reserved(text) {
            return query_pool(name, RecordType::SRV, settings, servers).await;
        }
        let lookup = resolver(settings, servers)?.srv_lookup(name).await?;
        Ok(lookup.answers().iter().map(|record| record.data.clone()).collect())
    })
    .await
}

/// The PTR records of an address.
pub(crate) async fn ptr_records(ip: IpAddr, settings: &Settings) -> Result<Vec<RData>, Error> {
    look_up(&Name::from(ip).to_ascii(), settings, async |name, servers| {
        query_pool(name, RecordType::PTR, settings, servers).await
    })
    .await
}

/// Queries the servers for just this name. hickory's resolver would not query them for a reserved
/// name or for the name of a loopback address.
async fn query_pool(
    mut name: Name,
    kind: RecordType,
    settings: &Settings,
    servers: Servers,
) -> Result<Vec<RData>, NetError> {
    name.set_fqdn(true);
    let context = Arc::new(PoolContext::new(options(settings), TlsConfig::new()?));
    let pool = NameServerPool::from_config(name_servers(settings), context, servers);
    let response = RetryDnsHandle::new(pool, settings.attempts - 1)
        .lookup(Query::query(name, kind), DnsRequestOptions::default())
        .first_answer();
    Ok(response.await?.into_message().answers.into_iter().map(|record| record.data).collect())
}

/// Runs `query` when it has a permit, and formats its error as Go does.
async fn look_up<T>(
    text: &str,
    settings: &Settings,
    query: impl AsyncFnOnce(Name, Servers) -> Result<T, NetError>,
) -> Result<T, Error> {
    let name = match Name::from_ascii(text) {
        Ok(name) if is_domain_name(text) => name,
        _ => return Err(Error::lookup(text, Reason::NotFound)),
    };
    let servers = Servers::new(name.clone(), settings.clone());
    let _permit = PERMITS.acquire().await;
    query(name, servers.clone()).await.map_err(|_| match servers.last_failure() {
        Some((server, reason)) => {
            Error::Lookup { name: text.to_owned(), server: Some(server), reason }
        }
        None => Error::lookup(text, Reason::NotFound),
    })
}

fn resolver(settings: &Settings, servers: Servers) -> Result<Resolver<Servers>, NetError> {
    let search = settings.search.iter().filter_map(|domain| Name::from_ascii(domain).ok());
    let config = ResolverConfig::from_parts(None, search.collect(), name_servers(settings));
    Resolver::builder_with_config(config, servers).with_options(options(settings)).build()
}

fn name_servers(settings: &Settings) -> Vec<NameServerConfig> {
    let mut servers = Vec::new();
    for address in &settings.servers {
        // `Servers` falls back to TCP by itself.
        let mut server = NameServerConfig::udp(address.ip());
        server.connections.iter_mut().for_each(|connection| connection.port = address.port());
        servers.push(server);
    }
    if settings.rotates && !servers.is_empty() {
        servers.rotate_left(fastrand::usize(..settings.servers.len()));
    }
    servers
}

/// Queries the servers sequentially, in the configured order.
fn options(settings: &Settings) -> ResolverOpts {
    let mut options = ResolverOpts::default();
    options.ndots = settings.ndots;
    // hickory counts only the retries.
    options.attempts = settings.attempts - 1;
    options.timeout = POOL_TIMEOUT;
    options.num_concurrent_reqs = 1;
    options.server_ordering_strategy = ServerOrderingStrategy::UserProvidedOrder;
    options.ip_strategy = LookupIpStrategy::Ipv4AndIpv6;
    options.use_hosts_file = ResolveHosts::Never;
    options.cache_size = 0;
    options
}
