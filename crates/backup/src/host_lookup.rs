//! Makes the S3 client use this binary's DNS resolver.

use std::sync::Arc;
use std::time::Duration;

use object_store::ClientOptions;
use object_store::client::{DnsFuture, DnsResolver};

/// The default options with that resolver. The client falls back to the other address family after
/// 300 ms (Happy Eyeballs).
pub(crate) fn client_options() -> ClientOptions {
    ClientOptions::new().with_dns_resolver(Arc::new(HostLookup))
}

#[derive(Debug)]
struct HostLookup;

impl DnsResolver for HostLookup {
    fn resolve(&self, host: &str) -> DnsFuture {
        let host = host.to_owned();
        Box::pin(async move {
            // The client's connect timeout includes the DNS lookup.
            let addresses = dial::resolve_host(&host, 0, Duration::MAX).await?;
            Ok(addresses.iter().map(|address| address.ip()).collect())
        })
    }
}
